package dashboard

import (
	"context"
	"net/http"
	"net/http/httptest"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

// caller is on whose behalf the calls under a context are made.
type caller struct {
	token, addr string
	stale       bool // reads don't wait for the leader
}

type callerKey struct{}

func (c caller) into(ctx context.Context) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// inProcess hands calls to the API's handler as if they came from the visitor's address. Over
// loopback, a server without tokens would take every visitor for its local operator.
type inProcess struct{ api http.Handler }

func (p inProcess) Do(r *http.Request) (*http.Response, error) {
	c, _ := r.Context().Value(callerKey{}).(caller)
	r = r.Clone(r.Context())
	r.RemoteAddr = c.addr
	r.Header.Set("Authorization", "Bearer "+c.token)
	if c.stale {
		r.Header.Set("Joule-Consistency", "stale")
	}
	if r.Body == nil {
		r.Body = http.NoBody
	}
	answer := httptest.NewRecorder()
	p.api.ServeHTTP(answer, r)
	return answer.Result(), nil
}

func newClients(api http.Handler) (joulev1connect.SettlementServiceClient, joulev1connect.OperatorServiceClient) {
	const base = "http://localhost"
	noGzip := connect.WithAcceptCompression("gzip", nil, nil)
	return joulev1connect.NewSettlementServiceClient(inProcess{api}, base, noGzip), joulev1connect.NewOperatorServiceClient(inProcess{api}, base, noGzip)
}

// call makes one call for a visit. From the first failure on it returns empty answers and the
// visit shows that failure, so pages need no checks of their own.
func call[Req, Resp any](v *visit, procedure func(context.Context, *Req) (*Resp, error), req *Req) *Resp {
	if v.err == nil {
		var resp *Resp
		resp, v.err = procedure(v.ctx, req)
		if v.err == nil {
			return resp
		}
	}
	return new(Resp)
}

// attempt is call for a part that the page can do without. If the call fails it returns nil and
// the reason, which is "" where the part is not for the visitor's role.
func attempt[Req, Resp any](v *visit, procedure func(context.Context, *Req) (*Resp, error), req *Req) (_ *Resp, problem string) {
	if v.err != nil {
		return nil, ""
	}
	resp, err := procedure(v.ctx, req)
	if err == nil || connect.CodeOf(err) == connect.CodePermissionDenied {
		return resp, ""
	}
	return nil, messageOf(err)
}
