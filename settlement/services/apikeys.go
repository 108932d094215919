package services

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/nomad"
)

// FollowAPIKeys keeps the services' API keys up to date until ctx ends. next waits for a change, and
// returns all keys by namespace, with a version that grows. While next fails, the last keys stay valid.
func (d *Directory) FollowAPIKeys(ctx context.Context, next func(context.Context) (map[string][]nomad.APIKey, uint64, error)) {
	failing := false
	for {
		pause := listPause
		keys, version, err := next(ctx)
		if err == nil {
			d.setAPIKeys(keys, version)
		} else {
			pause = retryAfter
			if !failing && ctx.Err() == nil {
				d.log.LogAttrs(ctx, slog.LevelWarn, "Nomad doesn't list API keys: new and revoked keys take effect once it does", slog.Any("error", err))
			}
		}
		failing = err != nil
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

func (d *Directory) setAPIKeys(keys map[string][]nomad.APIKey, version uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.apiKeys, d.apiKeysVersion = keys, version
	changed := false
	for id, s := range d.services {
		d.services[id] = d.withAPIKeys(s)
		changed = changed || d.services[id] != s
	}
	if changed {
		d.notifyChanged()
	}
}

// withAPIKeys returns a copy of s with the keys that it accepts now, or s if it has them; mu is held.
func (d *Directory) withAPIKeys(s *Service) *Service {
	if !s.RequireKey || d.apiKeysVersion == 0 {
		return s
	}
	keys := slices.DeleteFunc(slices.Clone(d.apiKeys[s.Namespace]), func(k nomad.APIKey) bool { return k.Job != "" && k.Job != s.Job })
	if s.APIKeysVersion != 0 && s.APIKeysVersion <= d.apiKeysVersion && slices.Equal(keys, s.APIKeys) {
		return s
	}
	next := *s
	next.APIKeys, next.APIKeysVersion = keys, d.apiKeysVersion
	return &next
}
