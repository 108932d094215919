package volumes

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
)

const (
	healthEvery   = 30 * time.Second
	healthTimeout = 20 * time.Second
)

// Health returns why the last check of Watch failed, or nil. s is nil in a region without a bucket.
func (s *Store) Health() error {
	if s == nil {
		return nil
	}
	if err := s.health.Load(); err != nil {
		return *err
	}
	return nil
}

// Watch runs on every server, and checks the bucket from the start until ctx ends.
func (s *Store) Watch(ctx context.Context) {
	object := s.Prefix + "probe-" + rand.Text() // so that no other server deletes it
	for {
		err := s.checkHealth(ctx, object)
		s.health.Store(&err)
		select {
		case <-ctx.Done():
			return
		case <-time.After(healthEvery):
		}
	}
}

// checkHealth uses each permission that volumes need.
func (s *Store) checkHealth(ctx context.Context, object string) error {
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	// A listing comes first, so that a bucket that is down isn't taken for a full one.
	if err := s.list(ctx, object, func(bucket.Object) error { return nil }); err != nil {
		return err
	}
	if _, err := s.call(ctx, bucket.Request{Method: http.MethodPut, Object: object}, []byte("probe"), nil); err != nil {
		return err
	}
	if _, err := s.call(ctx, bucket.Request{Method: http.MethodGet, Object: object}, nil, nil); err != nil {
		return err
	}
	isListed := false
	err := s.list(ctx, object, func(bucket.Object) error {
		isListed = true
		return nil
	})
	if err := errors.Join(err, s.deleteAll(ctx, []string{object})); err != nil {
		return err
	}
	if !isListed {
		return bucketFault(errNotListed)
	}
	return s.probe(ctx)
}
