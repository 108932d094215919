package nomadlink

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// serveDownload answers one request for /SCHEME/HOST/PATH with the content of SCHEME://HOST/PATH. It follows
// redirects itself and passes no header back, so that nothing can send Nomad's client to another address.
func (p *Port) serveDownload(ctx context.Context, conn net.Conn, in *bufio.Reader) {
	req, err := http.ReadRequest(in)
	if err != nil {
		return
	}
	ctx, cancel := whileOpen(ctx, conn)
	defer cancel()

	// Chunks, or else a length, let the client tell a broken download from a complete one.
	answer := &http.Response{ProtoMajor: 1, ProtoMinor: 1, Close: true, StatusCode: http.StatusBadGateway}
	resp, err := p.fetch(ctx, req)
	if err != nil {
		p.Log.Warn("an artifact can't be downloaded", "error", err)
		if errors.Is(err, fs.ErrPermission) {
			answer.StatusCode = http.StatusForbidden
		}
	} else {
		defer func() { _ = resp.Body.Close() }()
		answer.StatusCode, answer.Body, answer.ContentLength = resp.StatusCode, resp.Body, resp.ContentLength
		if resp.ContentLength < 0 {
			answer.TransferEncoding = []string{"chunked"}
		}
	}
	_ = answer.Write(conn) // the client reports a broken download
}

// whileOpen returns a context that ends when the client gives up its request, which has been read.
func whileOpen(ctx context.Context, conn net.Conn) (context.Context, context.CancelFunc) {
	_ = conn.SetReadDeadline(time.Time{}) // a closed connection fails at its next use
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, conn)
	}()
	return ctx, cancel
}

func (p *Port) fetch(ctx context.Context, from *http.Request) (*http.Response, error) {
	scheme, rest, _ := strings.Cut(strings.TrimPrefix(from.RequestURI, "/"), "/")
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+rest, nil)
	if err != nil {
		return nil, errors.New("the source is not a URL")
	}
	req.Header = from.Header.Clone() // the job's headers
	for _, name := range []string{"Connection", "Upgrade", "Accept-Encoding"} {
		req.Header.Del(name)
	}
	resp, err := (&http.Client{Transport: p.Downloads}).Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok { // its text has the URL, which may hold a secret
		return nil, fmt.Errorf("%s: %w", req.URL.Host, failed.Err)
	}
	return resp, err
}
