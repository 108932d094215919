package runs

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	followEvery  = time.Second
	syncEvery    = 10 * time.Second
	cleanUpEvery = 5 * time.Minute
	roundTimeout = 2 * time.Minute

	// A customer's records are kept for so long after their last change, and up to this number.
	keepFor = 90 * 24 * time.Hour
	keptMax = 5000
	// temporaryKeyGrace outlasts the time in which an interrupted run starts again.
	temporaryKeyGrace = 15 * time.Minute
)

// Run is a duty of the leader. It records runs before Nomad forgets them, and deletes old records and the temporary
// keys of ended runs.
func (r *Records) Run(ctx context.Context) {
	c := &cleaner{store: &r.store, began: time.Now(), keyUsed: map[secretID]time.Time{}}
	warned := ""
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(syncEvery):
		}
		err := r.round(ctx, c)
		if errors.Is(err, nomad.ErrForbidden) && err.Error() != warned { // `joule status` reports an unreachable Nomad
			warned = err.Error()
			r.log.WarnContext(ctx, "can't keep the records of runs", "error", err)
		}
	}
}

func (r *Records) round(ctx context.Context, c *cleaner) error {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	jobs, err := r.sync(ctx, api.AllNamespacesNamespace)
	if jobs == nil && err != nil {
		return err
	}
	return errors.Join(err, c.round(ctx, jobs, time.Now()))
}

type secretID struct{ namespace, name string }

// cleaner is the state of cleaning up while this server leads.
type cleaner struct {
	store          *store
	began, cleaned time.Time
	keyUsed        map[secretID]time.Time // when a live job last named each bucket key
}

func (c *cleaner) round(ctx context.Context, jobs []*api.JobListStub, now time.Time) error {
	for _, job := range jobs {
		isRecent := now.Sub(time.Unix(0, job.SubmitTime)) < temporaryKeyGrace // a run that waits for money is submitted again and again
		if name := job.Meta[bucket.SecretMeta]; name != "" && (job.Status != "dead" || isRecent) {
			c.keyUsed[secretID{job.Namespace, name}] = now
		}
	}
	if now.Sub(c.cleaned) < cleanUpEvery || now.Sub(c.began) < temporaryKeyGrace {
		return nil
	}
	c.cleaned = now
	return errors.Join(c.removeTemporaryKeys(ctx, now), c.removeOldRecords(ctx, now))
}

func (c *cleaner) removeTemporaryKeys(ctx context.Context, now time.Time) error {
	for key, used := range c.keyUsed {
		if now.Sub(used) > temporaryKeyGrace {
			delete(c.keyUsed, key)
		}
	}
	keys, err := c.store.list(ctx, api.AllNamespacesNamespace, nomad.SecretsPath+bucket.TemporarySecretPrefix)
	if err != nil {
		return err
	}
	for _, key := range keys {
		_, isUsed := c.keyUsed[secretID{key.Namespace, path.Base(key.Path)}]
		if isUsed || now.Sub(time.Unix(0, key.ModifyTime)) < temporaryKeyGrace {
			continue
		}
		if err := c.store.remove(ctx, key); err != nil {
			return err
		}
	}
	return nil
}

// removeOldRecords spares those of runs that haven't ended.
func (c *cleaner) removeOldRecords(ctx context.Context, now time.Time) error {
	entries, err := c.store.list(ctx, api.AllNamespacesNamespace, recordsPath)
	if err != nil {
		return err
	}
	slices.SortFunc(entries, func(a, b *api.VariableMetadata) int { return cmp.Compare(b.ModifyIndex, a.ModifyIndex) })
	counts := map[string]int{}
	for _, entry := range entries {
		counts[entry.Namespace]++
		if counts[entry.Namespace] <= keptMax && now.Sub(time.Unix(0, entry.ModifyTime)) < keepFor {
			continue
		}
		rec, err := c.store.get(ctx, entry)
		if err == nil && (rec == nil || rec.run.HasEnded()) {
			err = c.store.remove(ctx, entry)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Unrecorded returns those of a namespace's volumes whose runs' records have expired. It gets each one's last save.
// A record that is missing before either limit is reached doesn't count: a restore may bring it back, and Nomad
// lists nothing for a token that has lost its rights.
func (r *Records) Unrecorded(ctx context.Context, namespace string, saved map[string]time.Time) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	entries, err := r.store.list(ctx, namespace, recordsPath)
	if err != nil {
		return nil, err
	}
	unrecorded := maps.Clone(saved)
	if len(entries) < keptMax {
		maps.DeleteFunc(unrecorded, func(_ string, at time.Time) bool { return time.Since(at) < keepFor })
	}
	for _, entry := range entries {
		if len(unrecorded) == 0 {
			break
		}
		rec, err := r.store.get(ctx, entry)
		if err != nil {
			return nil, err
		}
		for _, m := range rec.mounts() {
			delete(unrecorded, m.Name)
		}
	}
	return slices.Sorted(maps.Keys(unrecorded)), nil
}
