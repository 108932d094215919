package schedule

import (
	"context"
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"
)

// stallMax is how long a transfer may make no progress.
const stallMax = time.Minute

var errStalled = errors.New("the bucket's server has stalled")

// exchange adds what the S3 library lacks: a context, an end to stalled transfers, and checksums of parts.
type exchange struct {
	ctx                       context.Context
	region, accessKey, secret string
}

// RoundTrip implements http.RoundTripper.
func (x *exchange) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(x.ctx)
	r = r.Clone(ctx)
	patience := stallMax
	if r.Method == http.MethodPut || r.Method == http.MethodPost { // much may wait in buffers, and joining parts takes long
		patience = transport.ResponseHeaderTimeout
	}
	stalled := time.AfterFunc(patience, func() { cancel(errStalled) })
	defer stalled.Stop()
	if r.Method == http.MethodPut && r.GetBody != nil {
		if err := x.addChecksum(r); err != nil {
			cancel(nil)
			return nil, err
		}
		r.Body = readCloser{progressReader{r.Body, func() { stalled.Reset(patience) }}, r.Body}
	}
	res, err := transport.RoundTrip(r)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	res.Body = &watchedBody{ReadCloser: res.Body, patience: patience, cancel: cancel}
	return res, nil
}

type readCloser struct {
	io.Reader
	io.Closer
}

// progressReader calls note after each read.
type progressReader struct {
	io.Reader
	note func()
}

func (p progressReader) Read(b []byte) (int, error) {
	defer p.note()
	return p.Reader.Read(b)
}

// watchedBody ends its request if one read takes too long. Its reader may take any time between reads.
type watchedBody struct {
	io.ReadCloser
	patience time.Duration
	cancel   context.CancelCauseFunc
}

func (w *watchedBody) Read(b []byte) (int, error) {
	stalled := time.AfterFunc(w.patience, func() { w.cancel(errStalled) })
	defer stalled.Stop()
	return w.ReadCloser.Read(b)
}

func (w *watchedBody) Close() error {
	defer w.cancel(nil)
	return w.ReadCloser.Close()
}

// addChecksum adds Content-MD5, without which a bucket with Object Lock takes no part.
func (x *exchange) addChecksum(r *http.Request) error {
	body, err := r.GetBody()
	if err != nil {
		return err
	}
	sum := md5.New()
	if _, err := io.Copy(sum, body); err != nil {
		return err
	}
	r.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum.Sum(nil)))
	r.Header.Set("Authorization", x.authorization(r))
	return nil
}

// authorization signs a request that the library has prepared once more, with all its headers (AWS Signature Version 4).
func (x *exchange) authorization(r *http.Request) string {
	headers := map[string]string{"host": r.URL.Host}
	for name, values := range r.Header {
		headers[strings.ToLower(name)] = strings.Join(values, ",")
	}
	delete(headers, "authorization")
	names := slices.Sorted(maps.Keys(headers))
	lines := []string{r.Method, r.URL.EscapedPath(), strings.ReplaceAll(r.URL.Query().Encode(), "+", "%20")}
	for _, name := range names {
		lines = append(lines, name+":"+headers[name])
	}
	signed := strings.Join(names, ";")
	canonical := strings.Join(append(lines, "", signed, headers["x-amz-content-sha256"]), "\n")

	at := headers["x-amz-date"]
	day, _, _ := strings.Cut(at, "T")
	scope := []string{day, x.region, "s3", "aws4_request"}
	toSign := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", at, strings.Join(scope, "/"), sha256.Sum256([]byte(canonical)))
	key := []byte("AWS4" + x.secret)
	for _, text := range append(scope, toSign) {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(text))
		key = mac.Sum(nil)
	}
	return fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x", x.accessKey, strings.Join(scope, "/"), signed, key)
}
