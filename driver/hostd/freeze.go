package hostd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/statefile"
)

// freezeWait bounds how long the kernel may take to stop a task.
const freezeWait = 5 * time.Second

// A turn is a freeze or a thaw that is on disk before it is carried out, so that
// a hostd that is killed in the middle of it leaves word.
type turn struct {
	To     meter.State `json:"to"` // Standby or Active
	Epoch  uint32      `json:"epoch,omitempty"`
	MonoNs int64       `json:"mono_ns"` // it isn't carried out before
	// FrozenNs is how long the task had been frozen until then, by the kernel's own
	// account; nil: it keeps none, or the hostd was one from before pools.
	FrozenNs *int64 `json:"frozen_ns,omitempty"`
	// GivenUp is a slot's epoch that the task leaves for good by it.
	GivenUp uint32 `json:"given_up,omitempty"`
	// MeterOnly: the task runs on, and is billed otherwise. Without After nothing has
	// come about.
	MeterOnly bool `json:"meter_only,omitempty"`
	// After is the meter with the turn counted: a server may hear of that before the
	// task's record does, and the spool may be lost.
	After *meter.Meter `json:"after,omitempty"`
}

// freeze makes a running task stand by: it stops where it is, and is billed so.
// One that stands by already is left alone.
func (t *task) freeze(ctx context.Context) error { return t.freezeFor(ctx, 0) }

// freezeFor is freeze, by which the task gives up an epoch for good; 0: none.
func (t *task) freezeFor(ctx context.Context, givenUp uint32) error {
	t.meterMu.Lock()
	defer t.meterMu.Unlock()
	p, err := t.turns(meter.Active)
	if err != nil || p == nil {
		return err
	}
	if err := t.intend(&turn{To: meter.Standby, MonoNs: machine.Mono(), FrozenNs: frozenNs(p), GivenUp: givenUp}); err != nil {
		return err
	}
	at, err := t.halt(ctx, p)
	if err != nil {
		t.drop()
		return err
	}
	return t.turned(t.meter.Freeze(t.readingAt(p, at)))
}

// halt has the task stand still, and returns since when it does.
func (t *task) halt(ctx context.Context, p container.Proc) (at int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, freezeWait)
	defer cancel()
	if at, err = p.Freeze(ctx); err != nil {
		return 0, apiError(hostapi.ErrUnavailable, "freeze task %q: %v", t.id, err)
	}
	return at, nil
}

func frozenNs(p container.Proc) *int64 {
	d := p.FrozenFor()
	if d == nil {
		return nil
	}
	ns := d.Nanoseconds()
	return &ns
}

// thaw lets a task that stands by run under the epoch; 0: the one that it has.
// One that runs under it is left alone.
func (t *task) thaw(epoch uint32) error {
	t.meterMu.Lock()
	defer t.meterMu.Unlock()
	p, err := t.turns(meter.Standby)
	if err != nil {
		return err
	}
	if epoch == 0 {
		epoch = t.meter.Epoch
	}
	if epoch < t.meter.Epoch || p == nil && epoch > t.meter.Epoch {
		return apiError(hostapi.ErrInvalid, "epoch: task %q is %s under epoch %d (got %d)", t.id, t.meter.State, t.meter.Epoch, epoch)
	}
	if p == nil {
		return nil
	}
	if epoch != t.meter.Epoch {
		if err := t.endEpoch(); err != nil {
			return apiError(hostapi.ErrInternal, "%v", err)
		}
	}
	if err := t.intend(&turn{To: meter.Active, Epoch: epoch, MonoNs: machine.Mono(), FrozenNs: frozenNs(p)}); err != nil {
		return err
	}
	r := t.readingAt(p, 0) // what it uses from here on is the new segment's
	if t.member.Load().lapsed() {
		t.drop()
		return errLapsed
	}
	at, err := p.Thaw()
	if err != nil {
		t.drop()
		return apiError(hostapi.ErrUnavailable, "thaw task %q: %v", t.id, err)
	}
	r.MonoNs = at
	return t.turned(t.meter.Thaw(r, epoch))
}

// turns returns the process of a task whose meter is in state from; nil where
// it is in the other one already. The caller holds meterMu.
func (t *task) turns(from meter.State) (container.Proc, error) {
	p := t.process()
	switch {
	case t.hasExited(), t.meter != nil && t.meter.State == meter.Ended:
		return nil, apiError(hostapi.ErrInvalid, "task %q isn't running", t.id)
	case p == nil, t.meter == nil, t.meter.State == meter.Idle:
		return nil, apiError(hostapi.ErrUnavailable, "task %q doesn't run yet", t.id)
	}
	if t.meter.State != from {
		return nil, nil
	}
	return p, nil
}

// intend leaves word of a turn. It isn't waited for the disk: only a hostd that
// was killed has a successor that needs it, for no task outlives a power failure.
func (t *task) intend(next *turn) error {
	if err := statefile.Put(filepath.Join(t.dir, turnFile), next); err != nil {
		return apiError(hostapi.ErrInternal, "%v", err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rec.Turn = next
	return nil
}

// drop takes back the word of a turn that didn't come about.
func (t *task) drop() {
	if err := t.settled(nil, 0); err != nil {
		t.log.Error("a turn that didn't come about can't be taken back", "error", err)
	}
}

// settled takes back the word of a turn, with the meter after it and the epoch that was
// given up by it if it came about.
func (t *task) settled(after *meter.Meter, givenUp uint32) error {
	err := t.save(func(r *record) {
		r.Turn = nil
		if after != nil {
			r.Turned = after
		}
		r.GivenUp = max(r.GivenUp, givenUp)
	})
	if err == nil {
		err = os.Remove(filepath.Join(t.dir, turnFile))
	}
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

// readingAt is a reading of a task that stands still, for a boundary at a moment.
func (t *task) readingAt(p container.Proc, at int64) meter.Reading {
	r := meter.Reading{}
	if s, err := p.Sample(); err == nil {
		r = reading(s)
	}
	r.MonoNs, r.GPU, r.Extra = at, t.gpuReading(), t.readProbes()
	return r
}

// turned records a turn that was carried out and counted, or not: err. The
// caller holds meterMu.
func (t *task) turned(err error) error {
	if err != nil {
		return fmt.Errorf("count a turn of task %q: %w", t.id, err)
	}
	next := *t.record().Turn
	t.showSlot()
	t.setFrozenStage(next.To == meter.Standby && !next.MeterOnly)
	t.log.Info("task turned", "lease", t.lease(), "state", t.meter.State, "epoch", t.meter.Epoch)
	// Beside the spool, which may be lost: where the segments before this one
	// end is in no counter.
	next.After = t.meter.Clone()
	noted, stored := t.intend(&next), make(chan error, 1)
	go func() { stored <- errors.Join(noted, t.settled(next.After, next.GivenUp)) }()
	u, err := t.update(false)
	if err == nil {
		err = t.d.spool.Put(u)
	}
	t.behind = err != nil
	if err := <-stored; err != nil {
		t.log.Error("turn can't be stored", "error", err)
		if next.MeterOnly && next.GivenUp != 0 { // of which nothing else tells
			return err
		}
	}
	if err != nil {
		// The next record makes up for it.
		t.log.Error("turn can't be recorded", "error", err)
		t.d.fatal(err)
		return nil
	}
	t.d.sessions.Wake()
	return nil
}

// resumeTurn counts a turn that an earlier hostd carried out but didn't live to
// count; one that it didn't carry out is forgotten, as its caller had no answer.
// exit is the task's end, nil while it runs. The caller holds meterMu.
func (t *task) resumeTurn(p container.Proc, exit *shim.Exit) {
	next := t.record().Turn
	if next == nil || t.meter.State == meter.Idle || t.meter.State == meter.Ended {
		return
	}
	if _, err := p.Exit(); err == nil && exit == nil {
		return // its end is next, and takes this up
	}
	frozen, err := p.Frozen()
	now := machine.Mono()
	from := now // the kernel's account goes on after the end of a frozen task
	if exit != nil {
		if now = exit.ExitMonoNs; !frozen {
			from = now
		}
	}
	total := p.FrozenFor()
	unaccounted := time.Duration(0) // how long it was frozen beyond what is counted
	if total != nil {
		before := t.meter.Standby.WallNs
		if next.FrozenNs != nil {
			before = *next.FrozenNs
		}
		unaccounted = *total - time.Duration(before)
	}
	switch {
	case next.MeterOnly, err != nil && exit == nil:
		t.drop()
	case next.To == t.meter.State: // and counted
		if err := t.settled(nil, next.GivenUp); err != nil {
			t.log.Error("a turn that came about can't be stored", "error", err)
		}
	case next.To == meter.Standby && (frozen || exit != nil && unaccounted > 0):
		at := next.MonoNs // never more is billed as active than was
		if total != nil {
			at = min(max(at, from-unaccounted.Nanoseconds()), now)
		}
		r := t.readingAt(p, at)
		if exit != nil && exit.CPUUsec != nil {
			r.CPUUsec, r.CPUKnown = *exit.CPUUsec, true // it used nothing after
		}
		err = t.turned(t.meter.Freeze(r))
	case next.To == meter.Active && !frozen:
		at := next.MonoNs
		if total != nil && next.FrozenNs != nil {
			at = min(at+unaccounted.Nanoseconds(), now)
		} else if total != nil {
			at = min(max(at, t.meter.LastNs+unaccounted.Nanoseconds()), now)
		}
		r := meter.Reading{MonoNs: at} // what it used since is the next segment's
		err = t.turned(t.meter.Thaw(r, next.Epoch))
	default:
		t.drop()
	}
	if err != nil {
		t.log.Error("turn of an earlier hostd can't be taken up", "error", err)
	}
}

// turnable finds a task that may be frozen and thawed by hand.
func (d *daemon) turnable(id string) (*task, error) {
	t, err := d.task(id)
	if err == nil && t.member.Load() != nil {
		return nil, apiError(hostapi.ErrInvalid, "task %q is of a pool: its slot says whether it runs", id)
	}
	return t, err
}

// freezeTask and thawTask serve the API.
func (d *daemon) freezeTask(ctx context.Context, id string) (*hostapi.TaskStatus, error) {
	t, err := d.turnable(id)
	if err != nil {
		return nil, err
	}
	if err := t.freeze(ctx); err != nil {
		return nil, err
	}
	return t.status(), nil
}

func (d *daemon) thawTask(id string, req *hostapi.ThawRequest) (*hostapi.TaskStatus, error) {
	t, err := d.turnable(id)
	if err != nil {
		return nil, err
	}
	if err := t.thaw(req.Epoch); err != nil {
		return nil, err
	}
	return t.status(), nil
}
