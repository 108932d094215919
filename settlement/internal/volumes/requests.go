package volumes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/joulecloud/joule/internal/bucket"
)

const (
	// repeatFor is how long a failing request is repeated. A command waits 10 s for a step.
	repeatFor = 3 * time.Second
	// answerTime is reserved before a caller's deadline, so that the caller learns that it was the bucket that didn't answer.
	answerTime = 500 * time.Millisecond
)

// bucketFault is the error for a failure of the bucket.
func bucketFault(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		err = errors.New("it doesn't answer in time")
	}
	return refuse(unavailable, "the region's bucket for volumes: %v", err)
}

// writeFault is bucketFault for a write. Few stores say that they are full: SeaweedFS hangs, and then answers 500.
func writeFault(err error) error {
	cause := bucket.ExplainWrite(err)
	if errors.Is(err, context.DeadlineExceeded) {
		cause = fmt.Errorf("%w: a write hasn't finished in time", bucket.ErrNoWrites)
	}
	refusal, isRefusal := errors.AsType[*bucket.Refusal](err)
	return &Error{Reason: unavailable, Message: bucketFault(cause).Error(), isFull: isRefusal && refusal.IsFull()}
}

func withTimeToAnswer(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		return ctx, func() {}
	}
	return context.WithDeadline(ctx, deadline.Add(-min(answerTime, time.Until(deadline)/4)))
}

// call makes a request. A refusal with one of the expected statuses is returned as its status, without an error.
func (s *Store) call(ctx context.Context, r bucket.Request, body []byte, read func(*http.Response) error, expected ...int) (status int, _ error) {
	client, err := s.Client()
	if err != nil {
		return 0, bucketFault(err)
	}
	ctx, cancel := withTimeToAnswer(ctx)
	defer cancel()
	err = client.Call(ctx, r, body, read)
	failedAt := time.Now()
	for try := 1; isTransient(err) && time.Since(failedAt) < repeatFor; try++ {
		pause(ctx, try*try)
		if ctx.Err() != nil {
			break
		}
		err = client.Call(ctx, r, body, read)
	}
	refusal, isRefusal := errors.AsType[*bucket.Refusal](err)
	lacksBucket := isRefusal && refusal.Status == http.StatusNotFound && refusal.Code != "NoSuchKey"
	if isRefusal && !lacksBucket && slices.Contains(expected, refusal.Status) {
		return refusal.Status, nil
	}
	switch {
	case err == nil, errors.As(err, new(*Error)):
		return 0, err
	case r.Method == http.MethodPut:
		return 0, writeFault(err)
	}
	return 0, bucketFault(err)
}

// isTransient reports whether a request is worth repeating at once. If nothing accepts a connection, it isn't:
// an attached run then sends its files directly, and shouldn't wait.
func isTransient(err error) bool {
	if refusal, is := errors.AsType[*bucket.Refusal](err); is {
		return refusal.IsTransient() && refusal.Status != http.StatusNotImplemented && !refusal.IsFull()
	}
	if failed, is := errors.AsType[*net.OpError](err); is && failed.Op == "dial" {
		return false
	}
	return err != nil && !errors.As(err, new(*Error))
}

// checkedBody remembers a broken connection, which a parser would take for damaged data.
type checkedBody struct {
	io.Reader
	err error
}

func (b *checkedBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		b.err = err
	}
	return n, err
}

// list visits the objects below a prefix, without it in their keys.
func (s *Store) list(ctx context.Context, prefix string, visit func(bucket.Object) error) error {
	return s.listAfter(ctx, prefix, "", visit)
}

func (s *Store) listAfter(ctx context.Context, prefix, after string, visit func(bucket.Object) error) error {
	query := url.Values{"list-type": {"2"}, "prefix": {prefix}}
	if after != "" {
		query.Set("start-after", prefix+after)
	}
	for {
		var page bucket.Listing
		_, err := s.call(ctx, bucket.Request{Method: http.MethodGet, Query: query}, nil, func(resp *http.Response) (err error) {
			page, err = bucket.ReadListing(resp.Body)
			return err
		})
		for i := 0; err == nil && i < len(page.Contents); i++ {
			o := page.Contents[i]
			o.Key = strings.TrimPrefix(o.Key, prefix)
			err = visit(o)
		}
		if err != nil || !page.IsTruncated {
			return err
		}
		query.Set("continuation-token", page.NextContinuationToken)
	}
}

func (s *Store) deleteAll(ctx context.Context, objects []string) error {
	var deletes errgroup.Group
	deletes.SetLimit(requestsAtOnce)
	for _, object := range objects {
		deletes.Go(func() error {
			_, err := s.call(ctx, bucket.Request{Method: http.MethodDelete, Object: object}, nil, nil, http.StatusNotFound)
			return err
		})
	}
	return deletes.Wait()
}

// pause waits for a random time that grows with the tries.
func pause(ctx context.Context, try int) {
	select {
	case <-time.After(rand.N(time.Duration(try) * 20 * time.Millisecond)):
	case <-ctx.Done():
	}
}
