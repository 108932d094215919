package schedule

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rhnvrm/simples3"

	"github.com/joulecloud/joule/keepalive"
)

// S3 is a Store in a bucket of a server that speaks S3's protocol, addressed by path. It uses
// the given key and looks for no other, neither in the environment nor at a metadata address.
type S3 struct {
	Endpoint, Region, Bucket string
	Prefix                   string // "", or ending in a slash
	ContentType              string // "": application/gzip
	AccessKey                string
	SecretKey                func() (string, error) // asked for each call, so it can be rotated

	largest atomic.Int64 // the most bytes that one upload has read
}

const (
	// R2 wants an upload's parts to be of one size, and S3 takes only so many.
	firstPartBytes = 16 << 20
	partsMax       = 10_000
	partTries      = 3
	abortTimeout   = 5 * time.Second
)

var transport = &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: keepalive.Dialer().DialContext, DisableCompression: true,
	TLSHandshakeTimeout: 10 * time.Second, ResponseHeaderTimeout: 5 * time.Minute, IdleConnTimeout: 10 * time.Second}

func (s *S3) client(ctx context.Context) (*simples3.S3, error) {
	secret, err := s.SecretKey()
	if err != nil {
		return nil, err
	}
	noRedirects := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return simples3.New(s.Region, s.AccessKey, secret).SetEndpoint(s.Endpoint).SetClient(&http.Client{Transport: &exchange{ctx: ctx, region: s.Region, accessKey: s.AccessKey, secret: secret}, CheckRedirect: noRedirects}), nil
}

// Put implements Store. It sends the parts itself, since the library would read all of r into memory.
func (s *S3) Put(ctx context.Context, name string, r io.Reader) error {
	c, err := s.client(ctx)
	if err != nil {
		return err
	}
	upload, err := c.InitiateMultipartUpload(simples3.InitiateMultipartUploadInput{Bucket: s.Bucket, ObjectKey: s.Prefix + name, ContentType: cmp.Or(s.ContentType, "application/gzip")})
	if err != nil {
		return err
	}
	parts, err := s.sendParts(c, simples3.UploadPartInput{Bucket: s.Bucket, ObjectKey: s.Prefix + name, UploadID: upload.UploadID}, r)
	if err == nil {
		_, err = c.CompleteMultipartUpload(simples3.CompleteMultipartUploadInput{Bucket: s.Bucket, ObjectKey: s.Prefix + name, UploadID: upload.UploadID, Parts: parts})
	}
	if err != nil {
		return errors.Join(err, s.abort(ctx, name, upload.UploadID))
	}
	return nil
}

// partBytes leaves room for four times the largest upload so far.
func (s *S3) partBytes() int64 { return max(firstPartBytes, 4*s.largest.Load()/partsMax) }

func (s *S3) sendParts(c *simples3.S3, part simples3.UploadPartInput, r io.Reader) (parts []simples3.CompletedPart, err error) {
	var buf bytes.Buffer
	size := s.partBytes()
	defer func() { s.largest.Store(max(s.largest.Load(), int64(len(parts))*size)) }()
	for {
		buf.Reset()
		part.Size, err = buf.ReadFrom(io.LimitReader(r, size))
		if err != nil || part.Size == 0 {
			return parts, err
		}
		if len(parts) == partsMax {
			return parts, fmt.Errorf("it needs more than %d parts of %d MiB: the next try has larger ones", partsMax, size>>20)
		}
		part.PartNumber++
		var sent simples3.UploadPartOutput
		for range partTries {
			part.Body = bytes.NewReader(buf.Bytes())
			if sent, err = c.UploadPart(part); err == nil {
				break
			}
		}
		if err != nil {
			return nil, err
		}
		parts = append(parts, simples3.CompletedPart{PartNumber: part.PartNumber, ETag: sent.ETag})
	}
}

// abort frees an upload's parts, also when the server is stopping.
func (s *S3) abort(ctx context.Context, name, upload string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	c, err := s.client(ctx)
	if err != nil {
		return err
	}
	return c.AbortMultipartUpload(simples3.AbortMultipartUploadInput{Bucket: s.Bucket, ObjectKey: s.Prefix + name, UploadID: upload})
}

// Open implements Store.
func (s *S3) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	c, err := s.client(ctx)
	if err != nil {
		return nil, err
	}
	return c.FileDownload(simples3.DownloadInput{Bucket: s.Bucket, ObjectKey: s.Prefix + name})
}

// List implements Store.
func (s *S3) List(ctx context.Context) (names []string, _ error) {
	c, err := s.client(ctx)
	if err != nil {
		return nil, err
	}
	objects, finish := c.ListAll(simples3.ListInput{Bucket: s.Bucket, Prefix: s.Prefix, Delimiter: "/"})
	for o := range objects {
		names = append(names, strings.TrimPrefix(o.Key, s.Prefix))
	}
	return names, finish()
}

// Delete implements Store.
func (s *S3) Delete(ctx context.Context, name string) error {
	c, err := s.client(ctx)
	if err != nil {
		return err
	}
	return c.FileDelete(simples3.DeleteInput{Bucket: s.Bucket, ObjectKey: s.Prefix + name})
}
