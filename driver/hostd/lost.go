package hostd

import (
	"context"
	"os"
	"path/filepath"

	"github.com/joulecloud/joule/driver/hostapi"
)

// Nomad's client stores a task's handle only after its start. If the client ends before that, the next
// client asks for the same task under a new id. It gets the first start, or that start's result (rule N1).

// collectedFile is in a task's directory once Nomad has waited for the task, and so has its handle.
// It needs no sync: after a power cut, Nomad recovers that handle and waits again.
const collectedFile = "collected"

// markCollected records that Nomad knows of the task's start.
func (t *task) markCollected() {
	if t.collected.Swap(true) {
		return
	}
	if err := os.WriteFile(filepath.Join(t.dir, collectedFile), nil, 0o600); err != nil {
		t.log.Error("can't record that Nomad has the task's handle", "error", err)
	}
}

// loadNomadsView restores what an earlier hostd knew of Nomad's view of the task.
func (t *task) loadNomadsView() {
	_, err := os.Lstat(filepath.Join(t.dir, collectedFile))
	t.collected.Store(err == nil || t.rec.Collected)
	if id := t.rec.NomadID; id != "" {
		t.laterID.Store(&id)
	}
}

// lostStart returns an earlier start of the request's task that Nomad has never heard of, or nil.
func (d *daemon) lostStart(req *hostapi.StartRequest) *task {
	for _, t := range d.list() {
		if t.alloc == req.AllocID && t.name == req.Task && !t.collected.Load() && !t.neverRan() {
			return t
		}
	}
	return nil
}

// neverRan reports whether the task's start has failed, so that another can't repeat its command.
func (t *task) neverRan() bool {
	select {
	case <-t.ready:
		return t.start != nil || t.status().Pid == 0
	default:
		return false
	}
}

// reclaim waits for the lost start of the request's task, and gives it the request's id.
// It returns nil if there is no such start, or if its command never ran.
func (d *daemon) reclaim(ctx context.Context, req *hostapi.StartRequest) (*task, error) {
	for {
		t := d.lostStart(req)
		if t == nil {
			return nil, nil
		}
		select {
		case <-t.ready:
		case <-ctx.Done():
			return nil, apiError(hostapi.ErrUnavailable, "the caller gave up waiting for task %q to start", t.id)
		}
		// During the wait, the start may have failed, or Nomad may have got its handle. Taking it over then would answer a
		// new start with an old result.
		if t.collected.Load() || t.neverRan() {
			continue
		}
		t.rename(req.ID)
		t.notify("Nomad's client ended while it was starting this task. The new client has taken that start over")
		return t, nil
	}
}

// rename sets the id by which Nomad calls the task. Its lease and files keep the first id.
func (t *task) rename(id string) {
	t.laterID.Store(&id)
	if err := t.save(func(r *record) { r.NomadID = id }); err != nil { // a refusal would have Nomad run the command again
		t.log.Error("the task's new id can't be stored", "error", err)
	}
}

// nomadID returns the id by which Nomad calls the task.
func (t *task) nomadID() string {
	if id := t.laterID.Load(); id != nil {
		return *id
	}
	return t.id
}
