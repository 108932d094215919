package reload

import "net/http"

// Transport is an HTTP transport that is built anew when one of its TLS files
// changes. Requests under way keep their connections.
type Transport struct{ current *Value[*http.Transport] }

// NewTransport calls build, which reads the files at paths.
func NewTransport(build func() (*http.Transport, error), paths ...string) (*Transport, error) {
	var last *http.Transport
	current, err := New(func() (*http.Transport, error) {
		next, err := build()
		if err != nil {
			return nil, err
		}
		if last != nil {
			last.CloseIdleConnections()
		}
		last = next
		return next, nil
	}, paths...)
	if err != nil {
		return nil, err
	}
	return &Transport{current}, nil
}

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	return t.current.Get().RoundTrip(r)
}

// CloseIdleConnections closes the connections that carry no request.
func (t *Transport) CloseIdleConnections() { t.current.Get().CloseIdleConnections() }
