package frame

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/joulecloud/joule/settlement/access"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/order"
)

// IdempotencyKey returns --key, or a fresh key.
func (in *Invocation) IdempotencyKey() string {
	if in.key == "" {
		in.key = in.CLI.String("key")
		if in.key == "" {
			in.key = in.Deps.NewKey()
		}
	}
	return in.key
}

// Token reads the file that --token-file names; "" where there is none.
func (in *Invocation) Token() (string, error) {
	path := in.CLI.String("token-file")
	if path == "" || in.Secret != "" {
		return in.Secret, nil
	}
	token, err := access.ReadToken(path)
	if err != nil {
		return "", &Fault{Code: ExitInvalid, Cause: fmt.Errorf("--token-file: %w", err)}
	}
	return token, nil
}

// Dial makes a client of a service by the global flags.
func Dial[C any](in *Invocation, with func(addr, caFile string, opts ...client.Option) (C, error)) (c C, err error) {
	if err := in.applyContext(); err != nil {
		return c, err
	}
	token, err := in.Token()
	if err != nil {
		return c, err
	}
	fresh := in.CLI.String("consistency")
	if !slices.Contains([]string{"stale", "default", "consistent"}, fresh) {
		return c, Invalidf("", "--consistency: must be stale, default or consistent (got %q)", Short(fresh))
	}
	if in.Leaf.Changing && fresh == "stale" {
		fresh = "default" // what it reads first goes into what it changes
	}
	opts := []client.Option{client.WithToken(token), client.WithConsistency(fresh)}
	opts = append(opts, client.OnArchiveFetch(sync.OnceFunc(func() {
		_, _ = fmt.Fprintln(in.Deps.Err, "note: the server fetched old history from its archive for this answer")
	})))
	if in.Deps.CacheDir != "" && fresh != "stale" && !in.Leaf.OneServer {
		opts = append(opts, in.fallback(in.CLI.String("addr")))
	}
	if c, err = with(in.CLI.String("addr"), in.CLI.String("ca-file"), opts...); err != nil {
		return c, &Fault{Code: ExitInvalid, Cause: err,
			Hints: []string{"--addr sets the server, such as " + DefaultAddr + "; --ca-file sets the CA certificates to trust"}}
	}
	return c, nil
}

// Call makes one call of the settlement service within --timeout, and repeats it
// signed if the server asks for that. Its errors
// have hints.
func Call[Req, Resp any](in *Invocation, method func(Client, context.Context, *Req) (*Resp, error), req *Req) (*Resp, error) {
	if in.Client == nil {
		c, err := Dial(in, client.Dial)
		if err != nil {
			return nil, err
		}
		in.Client = c
	}
	send := func(ctx context.Context) (*Resp, error) {
		ctx, cancel := context.WithTimeout(ctx, in.Timeout)
		defer cancel()
		return method(in.Client, ctx, req)
	}
	resp, err := send(in.CLI.Context)
	if keyed, ok := any(req).(order.Request); ok && signatureDemand(err) != nil {
		signed, signErr := in.sign(keyed, signatureDemand(err))
		if signErr != nil {
			return nil, signErr
		}
		resp, err = send(signed)
	}
	if err != nil {
		return nil, in.Explain(err)
	}
	return resp, nil
}
