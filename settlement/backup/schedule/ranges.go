package schedule

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"

	"github.com/rhnvrm/simples3"
)

// OpenRange reads a part of a file. With Put, it lets a Dir be the journal's archive.
func (d Dir) OpenRange(_ context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	f, err := os.Open(filepath.Join(d.Path, name))
	if err != nil {
		return nil, err
	}
	return readCloser{io.NewSectionReader(f, offset, length), f}, nil
}

// OpenRange reads a part of an object. With Put, it lets a bucket be the journal's archive.
func (s *S3) OpenRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	c, err := s.client(ctx)
	if err != nil {
		return nil, err
	}
	c.Client.Transport = withRange{c.Client.Transport, offset, length}
	return c.FileDownload(simples3.DownloadInput{Bucket: s.Bucket, ObjectKey: s.Prefix + name})
}

// withRange adds the Range header, which the library doesn't know and the signature needn't cover.
type withRange struct {
	next           http.RoundTripper
	offset, length int64
}

// RoundTrip implements http.RoundTripper.
func (t withRange) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", t.offset, t.offset+t.length-1))
	res, err := t.next.RoundTrip(r)
	switch {
	case err != nil:
		return nil, err
	case res.StatusCode == http.StatusPartialContent:
		res.StatusCode = http.StatusOK // the only one that the library accepts
	case res.StatusCode != http.StatusOK:
		err = errors.New(res.Status)
	case res.Header.Get("Content-Range") == "": // HTTP lets a server ignore the range
		_, err = io.CopyN(io.Discard, res.Body, t.offset)
	}
	if err != nil {
		return nil, errors.Join(err, res.Body.Close())
	}
	return res, nil
}
