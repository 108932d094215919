// Package memorys3 serves the S3 API from memory, for `joule dev` and tests. It checks no credentials.
package memorys3

import (
	"net/http"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// New returns an empty store. The first request to a bucket creates it.
func New() http.Handler {
	return gofakes3.New(backend{s3mem.New()}).Server()
}

// backend replaces gofakes3.WithAutoBucket. That option checks for a bucket and then creates it, and answers
// NoSuchBucket if another request has created it in between.
type backend struct{ *s3mem.Backend }

// BucketExists creates the bucket if it is missing.
func (b backend) BucketExists(name string) (bool, error) {
	err := b.CreateBucket(name)
	if err != nil && !gofakes3.IsAlreadyExists(err) {
		return false, err
	}
	return true, nil
}
