package volumes

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
)

// probeConditions refuses a bucket that ignores conditions, in which servers would overwrite each other's changes.
func (s *Store) probeConditions(ctx context.Context) error {
	if s.probed.Load() {
		return nil
	}
	request := bucket.Request{Method: http.MethodPut, Object: s.Prefix + "probe"}
	if _, err := s.call(ctx, request, []byte("probe"), nil); err != nil {
		return err
	}
	for name, value := range map[string]string{"If-Match": `"00000000000000000000000000000000"`, "If-None-Match": "*"} {
		// MinIO closes the connection after a refusal. With an idempotency key, net/http then tries a new one.
		request.Headers = map[string]string{strings.ToLower(name): value, "idempotency-key": name}
		status, err := s.call(ctx, request, []byte("probe"), nil, http.StatusPreconditionFailed)
		if err != nil {
			return err
		}
		if status == 0 {
			return refuse(closed, "the region's bucket ignores %s, which volumes need until its operator has upgraded all servers", name)
		}
	}
	s.probed.Store(true)
	return nil
}

// probe refuses a bucket in which a signature allows more than its request, and otherwise sets s.guards (rule B2).
func (s *Store) probe(ctx context.Context) error {
	if s.guards.Load() != nil {
		return nil
	}
	outcome := s.probing.DoChan("", func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute) // other calls wait for it too
		defer cancel()
		return nil, s.chooseGuards(ctx)
	})
	waiting, cancel := withTimeToAnswer(ctx)
	defer cancel()
	var err error
	select {
	case result := <-outcome:
		err = result.Err
	case <-waiting.Done():
		err = waiting.Err()
	}
	if errors.Is(err, bucket.ErrUnsafe) {
		return refuse(closed, "the region's operator must fix or replace its bucket for volumes: %v", err)
	}
	if err != nil {
		return writeFault(err)
	}
	return nil
}

func (s *Store) chooseGuards(ctx context.Context) error {
	client, err := s.Client()
	if err != nil {
		return err
	}
	guards, ignoresExpiry, err := bucket.NewProbe(client, s.Prefix).Volumes(ctx)
	if err != nil {
		s.Log.Error("the bucket for volumes has failed its probe, so no uploads are signed", "error", err)
		return err
	}
	if ignoresExpiry {
		s.Log.Warn("the bucket for volumes accepts expired signatures, so old downloads and uploads can be repeated")
	}
	s.guards.Store(&guards)
	return nil
}

// checkUploadsAreSafe refuses uploads to an unsafe bucket, and those of a caller that is too old for the bucket's guards.
func (st *step) checkUploadsAreSafe(ctx context.Context) error {
	if err := st.store.probe(ctx); err != nil {
		return err
	}
	switch {
	case st.SendsSignedHeaders || !st.store.guards.Load().AreNeeded():
		return nil
	case st.task != nil:
		return refuse(closed, "%v on the host", bucket.ErrUpgrade)
	}
	return refuse(closed, "%v on this machine", bucket.ErrUpgrade)
}
