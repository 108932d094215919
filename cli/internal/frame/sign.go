package frame

import (
	"context"
	"errors"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/cli/sshkey"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/order"
)

// signatureDemand returns what a server wants signed before it takes a request, or nil.
func signatureDemand(err error) *joulev1.SignatureDemand {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.Sign
	}
	return nil
}

// sign signs a request with the caller's SSH key, and returns a context whose call carries the
// signature.
func (in *Invocation) sign(req order.Request, demand *joulev1.SignatureDemand) (context.Context, error) {
	if in.Login != nil {
		if err := in.Login.PinCluster(demand.ClusterId); err != nil {
			return nil, Failf(ExitForbidden, "if the cluster really was recreated, run `joule login` with its URL again", "nothing is signed: %v", err)
		}
	}
	signer, release, err := sshkey.Find(demand.PublicKey, in.CLI.String("ssh-key"), in.AskSecret)
	if err != nil {
		return nil, Failf(ExitForbidden, "add a key to the agent with `ssh-add`, or pass --ssh-key FILE", "this command must be signed by %s: %v", demand.By, err)
	}
	defer release()
	header, err := order.Sign(signer, req, demand)
	if err != nil {
		return nil, Failf(ExitForbidden, "", "%v", err)
	}
	ctx, info := connect.NewClientContext(in.CLI.Context)
	info.RequestHeader().Set(order.SignatureHeader, header)
	return ctx, nil
}

// AskSecret reads a line from the terminal without echo.
func (in *Invocation) AskSecret(prompt string) (string, error) {
	if in.Deps.AskSecret == nil {
		return "", errors.New("there is no terminal to ask on")
	}
	return in.Deps.AskSecret(in.CLI.Context, prompt)
}
