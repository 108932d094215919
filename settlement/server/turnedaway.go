package server

import (
	"context"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	// logInterval is how often the same refusal of one host is logged.
	logInterval = 10 * time.Minute
	// loggedMax bounds the hosts for which that is remembered. Refusals of further hosts are
	// only counted.
	loggedMax = 10_000
)

// turnedAway counts refused sessions, and heartbeats that name another host's lease. It
// limits the log lines, since a refused host keeps trying.
type turnedAway struct {
	mu     sync.Mutex
	counts map[string]uint64
	logged map[[2]string]time.Time // by host and reason
}

// note counts a refusal, and logs it unless it was logged lately. host is the name that the
// caller claims.
func (t *turnedAway) note(ctx context.Context, log *slog.Logger, now time.Time, host, reason string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counts == nil {
		t.counts, t.logged = map[string]uint64{}, map[[2]string]time.Time{}
	}
	t.counts[reason]++
	key := [2]string{host[:min(len(host), hostNameShown)], reason}
	if now.Sub(t.logged[key]) < logInterval {
		return
	}
	if len(t.logged) >= loggedMax {
		for k, at := range t.logged {
			if now.Sub(at) >= logInterval {
				delete(t.logged, k)
			}
		}
		if len(t.logged) >= loggedMax {
			return
		}
	}
	t.logged[key] = now
	log.LogAttrs(ctx, slog.LevelWarn, "host turned away", slog.String("host", key[0]), slog.String("reason", reason), slog.Any("error", err))
}

const hostNameShown = 64

// reasonOf is an error's reason in the API, as metrics have it.
func reasonOf(err error) string {
	reason, ok := classify(err)
	if !ok {
		return "unavailable"
	}
	return strings.ToLower(strings.TrimPrefix(joulev1.ErrorReason(reason).String(), "ERROR_REASON_"))
}

// TurnedAway is how many sessions of hosts were refused here, by their reasons. "strange
// lease" are heartbeats that name another host's lease as a member of a pool.
func (s *Server) TurnedAway() map[string]uint64 { return s.hosts.away.byReason() }

func (t *turnedAway) byReason() map[string]uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := make(map[string]uint64, len(t.counts))
	maps.Copy(out, t.counts)
	return out
}
