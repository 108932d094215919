package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/settlement/loopback"
)

const serverName = "s1"

// site is a server without Nomad or live hosts, and an operator's browser.
type site struct {
	dir, url   string
	browser    http.Client
	stop       func() error // nil: no server runs
	indexing   time.Duration
	indexBytes int64
}

// start needs a close even if it fails.
func (s *site) start(ctx context.Context, days, jobs int) (err error) {
	if s.dir, err = os.MkdirTemp("", "pagebench-"); err != nil {
		return err
	}
	token := rand.Text()
	if err := writeHistory(ctx, s.dir, token, days, jobs); err != nil {
		return err
	}
	if err := s.serve(ctx); err != nil {
		return err
	}
	if err := s.awaitIndex(ctx, token, uint64(days*jobs*leasesPerJob)); err != nil {
		return err
	}
	if s.browser.Jar, err = cookiejar.New(nil); err != nil {
		return err
	}
	resp, err := s.browser.PostForm(s.url+"/sign-in", url.Values{"token": {token}})
	if err != nil {
		return err
	}
	return drain(resp, "/")
}

func (s *site) close() (err error) {
	s.browser.CloseIdleConnections()
	if s.stop != nil {
		err = s.stop()
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}

func (s *site) serve(ctx context.Context) (err error) {
	cfg := daemon.Default()
	for _, addr := range []*string{&cfg.Listen, &cfg.RaftAddr, &cfg.Nomad} {
		if *addr, err = loopback.Reserve(); err != nil {
			return err
		}
	}
	cfg.Name, cfg.DataDir, cfg.Nomad, s.url = serverName, s.dir, "http://"+cfg.Nomad, "http://"+cfg.Listen
	ctx, cancel := context.WithCancel(ctx)
	ready, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		ended <- daemon.Run(ctx, cfg, "bench", slog.New(slog.DiscardHandler), func(string) { close(ready) })
	}()
	select {
	case <-ready:
		s.stop = func() error { cancel(); return <-ended }
		return nil
	case err := <-ended:
		cancel()
		return errors.Join(errors.New("the server ended"), err)
	}
}

// awaitIndex asks for a report until the server has built its index from nothing.
func (s *site) awaitIndex(ctx context.Context, token string, leases uint64) error {
	api, err := client.Dial(s.url, "", client.WithToken(token))
	if err != nil {
		return err
	}
	for began := time.Now(); ; {
		r, err := api.GetReport(ctx, &joulev1.GetReportRequest{})
		if e, ok := errors.AsType[*client.Error](err); ok && e.Reason == joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE {
			continue
		}
		if total := r.GetTotal(); total.GetLeases() != leases || total.GetChargedNusd() == 0 {
			return errors.Join(fmt.Errorf("want a report of %d leases, got %v", leases, total), err)
		}
		file, err := os.Stat(filepath.Join(s.dir, "reports.db"))
		if err == nil {
			s.indexing, s.indexBytes = time.Since(began), file.Size()
		}
		return err
	}
}

// get times a page to its last byte. It pauses first, to stay below the limit on calls per second.
func (s *site) get(ctx context.Context, page string) (time.Duration, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url+page, nil)
	if err != nil {
		return 0, err
	}
	pause(ctx, 5*time.Millisecond)
	began := time.Now()
	resp, err := s.browser.Do(req)
	if err == nil {
		err = drain(resp, req.URL.Path)
	}
	return time.Since(began), err
}

// drain reads an answer, which must be the page at path.
func drain(resp *http.Response, path string) error {
	_, err := io.Copy(io.Discard, resp.Body)
	if resp.StatusCode != http.StatusOK || resp.Request.URL.Path != path {
		err = fmt.Errorf("%s: got %s from %s", path, resp.Status, resp.Request.URL.Path)
	}
	return errors.Join(err, resp.Body.Close())
}
