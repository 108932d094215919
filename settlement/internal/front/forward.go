package front

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"

	"github.com/hashicorp/nomad/api"
)

// bodyMax bounds a request's body. A job comes with its source, of which Nomad keeps 1 MB at most.
const bodyMax = 4 << 20

func (r *request) readBody() (err error) {
	r.received, err = io.ReadAll(http.MaxBytesReader(r.out, r.in.Body, bodyMax))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return refuse(http.StatusRequestEntityTooLarge, "the request has more than %d MiB", bodyMax>>20)
	}
	if err != nil {
		return refuse(http.StatusBadRequest, "the request's body didn't arrive: %v", err)
	}
	return nil
}

// decode reads the caller's body. Nomad gets only what a check passes to encode, so it reads exactly what was
// checked: a field that Joule doesn't know, or one that is given twice, never reaches it.
func (r *request) decode(v any) error {
	if err := json.Unmarshal(r.received, v); err != nil {
		return refuse(http.StatusBadRequest, "the request's body: %v", err)
	}
	return nil
}

func (r *request) encode(v any) (err error) {
	r.body, err = json.Marshal(v)
	return err
}

// read asks Nomad for an object on the customer's behalf.
func (r *request) read(path string, params map[string]string, into any) error {
	q := &api.QueryOptions{Namespace: r.customer.Namespace, Params: params}
	_, err := r.Nomad.Raw().Query(path, into, q.WithContext(r.in.Context()))
	return err
}

// passedHeaders are the only headers of the caller's that Nomad sees.
var passedHeaders = []string{"Accept-Encoding", "Connection", "Upgrade", "Sec-Websocket-Key", "Sec-Websocket-Version"}

// forward sends the request to Nomad and copies the answer. Streams and WebSockets pass through.
func (r *request) forward() error {
	nomad, err := url.Parse(r.Nomad.Address())
	if err != nil {
		return err
	}
	proxy := &httputil.ReverseProxy{
		Transport:     r,
		FlushInterval: -1,
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL = &url.URL{Scheme: nomad.Scheme, Host: nomad.Host, Path: r.path, RawQuery: r.query.Encode()}
			p.Out.Host = ""
			p.Out.Header = r.upstreamHeader(p.Out.Header)
		},
		ModifyResponse: r.editResponse,
		ErrorHandler: func(w http.ResponseWriter, in *http.Request, err error) {
			r.finish()
			r.fail(w, in, err)
		},
	}
	proxy.ServeHTTP(r.out, r.in)
	return nil
}

// RoundTrip sends the request again if Nomad refuses a token that is then replaced. A restored Nomad doesn't know the
// tokens that were made after its backup, and the caller would take the refusal for final.
func (r *request) RoundTrip(out *http.Request) (*http.Response, error) {
	resp, err := r.send(out)
	if err != nil || resp.StatusCode != http.StatusForbidden || r.token == "" {
		return resp, err
	}
	r.Tenants.Refused(r.scope, r.customer.Namespace)
	token, _ := r.Tenants.Token(out.Context(), r.scope, r.customer.Namespace) // without one, the refusal stands
	if token == "" || token == r.token {
		return resp, nil
	}
	_ = resp.Body.Close()
	r.token = token
	return r.send(out)
}

func (r *request) send(out *http.Request) (*http.Response, error) {
	out = out.Clone(out.Context())
	if r.token != "" {
		out.Header.Set("X-Nomad-Token", r.token)
	}
	out.Body, out.ContentLength, out.TransferEncoding = http.NoBody, int64(len(r.body)), nil
	if len(r.body) > 0 {
		out.Body = io.NopCloser(bytes.NewReader(r.body))
	}
	return r.Transport.RoundTrip(out)
}

func (r *request) upstreamHeader(given http.Header) http.Header {
	header := http.Header{"Content-Type": {"application/json"}}
	for _, name := range passedHeaders {
		if values := given.Values(name); len(values) > 0 {
			header[name] = values
		}
	}
	if r.editAnswer != nil {
		header.Del("Accept-Encoding")
	}
	return header
}

func (r *request) editResponse(resp *http.Response) error {
	for name := range resp.Header {
		if strings.HasPrefix(name, "Access-Control-") { // Nomad lets any web page read tasks' files
			resp.Header.Del(name)
		}
	}
	edits := r.editAnswer != nil && resp.StatusCode == http.StatusOK
	if !edits && r.afterwards == nil {
		return nil
	}
	body, err := io.ReadAll(resp.Body)
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return err
	}
	r.finish() // before the caller reads, which it may never do
	if edits {
		body, err = r.editAnswer(body)
	}
	resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	resp.Header.Set("Content-Length", strconv.Itoa(len(body)))
	return err
}
