package session

import (
	"context"
	"crypto/tls"
	"errors"
	"io/fs"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
)

// list returns the servers, the configured ones first. The caller must not change it.
func (s *Sessions) list() []*server {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.servers
}

func (s *Sessions) add(url string) *server {
	url = strings.TrimRight(url, "/")
	srv := &server{ticket: tls.NewLRUClientSessionCache(1),
		url:    url,
		client: joulev1connect.NewHostServiceClient(&http.Client{Transport: s.transport}, url),
		wake:   make(chan struct{}, 1),
		beat:   make(chan struct{}, 1),
		status: Status{URL: url, Err: errors.New("not tried yet")},

		provisional: make(chan struct{}, 1),
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.servers = append(s.servers, srv)
	return srv
}

// keepLearned keeps sessions to a server that isn't configured, until ctx ends.
func (s *Sessions) keepLearned(ctx context.Context, url string) {
	srv := s.add(url)
	s.keep(ctx, srv)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.servers = slices.DeleteFunc(slices.Clone(s.servers), func(o *server) bool { return o == srv })
}

// serversFile is the content of Config.ServersFile.
type serversFile struct {
	Configured []string       `json:"configured"`
	Learned    client.Servers `json:"learned"`
}

func (s *Sessions) saveLearned(learned client.Servers) {
	s.log.Info("the cluster's servers have changed", "beside_the_configured", slices.Sorted(maps.Values(learned)))
	if s.cfg.ServersFile == "" {
		return
	}
	if err := statefile.Write(s.cfg.ServersFile, serversFile{s.cfg.Servers, learned}); err != nil {
		s.log.Warn("the servers can't be remembered for the next start", "error", err)
	}
}

// loadLearned returns the servers that an earlier process learned. It returns nil if the
// configured servers have changed since, as they may be another cluster's.
func (s *Sessions) loadLearned() client.Servers {
	f, err := statefile.Read[serversFile](s.cfg.ServersFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("the remembered servers can't be read, starting with the configured ones", "error", err)
	}
	if f == nil || !slices.Equal(f.Configured, s.cfg.Servers) {
		return nil
	}
	maps.DeleteFunc(f.Learned, func(_, url string) bool { return ValidateURL(url) != nil })
	return f.Learned
}
