package command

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
func (in *invocation) sign(req order.Request, demand *joulev1.SignatureDemand) (context.Context, error) {
	if in.login != nil {
		if err := in.login.PinCluster(demand.ClusterId); err != nil {
			return nil, failed(exitForbidden, "if the cluster was really made anew, run `joule login` with its URL again", "nothing is signed: %v", err)
		}
	}
	signer, release, err := sshkey.Find(demand.PublicKey, in.c.String("ssh-key"), in.askSecret)
	if err != nil {
		return nil, failed(exitForbidden, "`ssh-add` puts a key into the agent; --ssh-key FILE names one", "this order must be signed by %s: %v", demand.By, err)
	}
	defer release()
	header, err := order.Sign(signer, req, demand)
	if err != nil {
		return nil, failed(exitForbidden, "", "%v", err)
	}
	ctx, info := connect.NewClientContext(in.c.Context)
	info.RequestHeader().Set(order.SignatureHeader, header)
	return ctx, nil
}

func (in *invocation) askSecret(prompt string) (string, error) {
	if in.deps.AskSecret == nil {
		return "", errors.New("there is no terminal to ask on")
	}
	return in.deps.AskSecret(in.c.Context, prompt)
}
