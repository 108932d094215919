package hostd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/shim"
)

// A stage is how far a task has got.
type stage uint32

const (
	unwritten stage = iota // nothing of it is on disk
	requested              // it is to run; a lease may be open for it
	leased                 // its lease is open; its command waits for the permit
	failed                 // its command never ran, and won't
	running
	standingBy // it is frozen
	ended      // its command ran, and has ended
)

func (s stage) String() string {
	return [...]string{"unwritten", "asked", "leased", "failed", "running", "standing by", "ended"}[s]
}

// lifecycle is a task's state machine. The evidence of a stage, listed at each entry, is
// written before any action that belongs only to that stage. So a killed hostd leaves each
// task in a known stage, and the next hostd calls that stage's resume. A power failure ends
// the tasks too, so only the writes marked * are fsynced. All files except the spool are in
// the task's directory.
var lifecycle = [...]struct {
	next   []stage // allowed transitions, which tests enforce
	resume func(*daemon, *task, recoveredShim) error
}{
	unwritten: {next: []stage{requested}},
	// task.json; before a server is asked for the lease, expect/TASK in the spool*.
	requested: {[]stage{leased}, (*daemon).rollBackStart},
	// Its grant in task.json, and its chain in the spool*. A container whose image the registry
	// hadn't confirmed counts as not launched, and Attach removes it.
	leased: {[]stage{running, failed}, (*daemon).resumeStart},
	// TASK in the spool*, so that the lease is closed; then its outcome in task.json*.
	failed: {nil, (*daemon).restoreFailed},
	// The shim's started.json. After a thaw: turn.json before, turned in task.json after it.
	running: {[]stage{standingBy, ended}, (*daemon).resumeStarted},
	// turn.json before the freeze, turned in task.json after it. For a pool member that has had
	// no slot yet, only the state of the kernel's freezer, since its bill doesn't change.
	standingBy: {[]stage{running, ended}, (*daemon).resumeStarted},
	// The shim's exit.json, or its outcome in task.json*; and the final record in the spool*,
	// which is made again from these where it is missing.
	ended: {nil, (*daemon).resumeStarted},
}

// setStage moves the task to a stage. The stage's evidence must be on disk already.
func (t *task) setStage(s stage) {
	from := stage(t.stage.Swap(uint32(s)))
	t.publishService()
	if t.d.around.reached != nil {
		t.d.around.reached(from, s)
	}
}

// isFrozen reports whether the task's stage says that it is frozen.
func (t *task) isFrozen() bool { return stage(t.stage.Load()) == standingBy }

// setFrozenStage updates the stage after a freeze or thaw.
func (t *task) setFrozenStage(frozen bool) {
	switch now := stage(t.stage.Load()); {
	case now == running && frozen:
		t.setStage(standingBy)
		t.resetConnectionsSoon()
	case now == standingBy && !frozen:
		t.setStage(running)
	}
}

// detectFrozen finds out whether a task recovered from an earlier hostd is frozen. The
// caller holds meterMu.
func (t *task) detectFrozen(p container.Proc) bool {
	if !t.record().Member {
		return t.meter.State == meter.Standby
	}
	// A member may stand by and run, until it is ready.
	frozen, err := p.Frozen()
	return frozen && err == nil
}

// recoveredShim is the shim state that an earlier hostd left beside a task's task.json.
type recoveredShim struct {
	p       container.Proc // nil: no shim was launched
	started *shim.Started  // nil: its command didn't run
}

// resume recovers a task of an earlier hostd and continues it from its stage.
func (d *daemon) resume(rec *record) error {
	t := d.newTask(*rec)
	t.loadNomadsView()
	s, left, err := t.detectStage()
	if err != nil {
		return err
	}
	t.stage.Store(uint32(s))
	t.proc = left.p
	t.log.Info("task found", "stage", s)
	return lifecycle[s].resume(d, t, left)
}

// detectStage works out the stage in which an earlier hostd left the task. It returns an error rather than guess. A running
// task that was mistaken for one that never ran would lose its lease and its directory, and Nomad would start its command
// again.
func (t *task) detectStage() (stage, recoveredShim, error) {
	p, err := t.attach()
	if err != nil && t.rec.BootID != t.d.boot {
		// The machine lost power before the shim's first files reached the disk.
		err = errors.Join(shim.ErrNotLaunched, err)
	}
	switch {
	case err != nil && !errors.Is(err, shim.ErrNotLaunched):
		return unwritten, recoveredShim{}, err
	case t.rec.Grant == nil:
		return requested, recoveredShim{p: p}, nil
	case err != nil && t.rec.Outcome != nil:
		return failed, recoveredShim{}, nil
	case err != nil:
		return leased, recoveredShim{}, nil
	}
	started, err := readStarted(p)
	switch {
	case err != nil && t.rec.BootID == t.d.boot:
		return unwritten, recoveredShim{}, err
	case started != nil:
		return running, recoveredShim{p, started}, nil
	case t.rec.Outcome != nil:
		return failed, recoveredShim{p: p}, nil
	}
	return leased, recoveredShim{p: p}, nil
}

// rollBackStart undoes a start that was interrupted before its lease was stored. The lease
// may be open all the same. The caller of the start got no answer and may retry; until then
// the task doesn't exist.
func (d *daemon) rollBackStart(t *task, left recoveredShim) error {
	t.log.Warn("start of a task was cut off before its lease was stored")
	// The note for the servers is written before the directory is removed. After a crash in the other order, nothing would
	// say that a lease may be open, and the customer's money would stay held.
	t.orphaned(0)
	if left.p != nil {
		if err := t.abort(left.p); err != nil {
			return err
		}
	}
	t.cleanUp()
	return t.removeDir()
}

// resumeStart continues a start whose lease is open, or rolls it back if no shim was
// launched.
func (d *daemon) resumeStart(t *task, left recoveredShim) error {
	if left.p == nil {
		t.log.Warn("start of a task was cut off before its shim was launched", "lease", t.lease())
		t.orphaned(t.lease())
		t.cleanUp()
		return t.removeDir()
	}
	return t.adopt(func(ctx context.Context) {
		if t.record().StopReason != "" {
			t.giveUp()
		}
		if err := t.permit(ctx, left.p); err != nil {
			t.notStarted(err)
			return
		}
		t.hold(ctx, left.p)
	}, left)
}

// restoreFailed registers a task whose start failed, so that a repeated request doesn't run
// it.
func (d *daemon) restoreFailed(t *task, left recoveredShim) error {
	t.final = true // there is nothing to record
	d.add(t)
	t.end(*t.record().Outcome)
	close(t.ready)
	if left.p == nil {
		close(t.finished)
		return nil
	}
	d.wg.Go(t.clearAway)
	return nil
}

// resumeStarted resumes supervising a task whose command has started, and may have ended
// meanwhile.
func (d *daemon) resumeStarted(t *task, left recoveredShim) error {
	select {
	case <-left.p.Done():
		t.restored = t.exited
	default:
		t.restored = t.ready
	}
	return t.adopt(func(ctx context.Context) { t.hold(ctx, left.p) }, left)
}

// adopt restores a recovered task's meter and pool membership, registers the task, and
// calls then in a new goroutine.
func (t *task) adopt(then func(ctx context.Context), left recoveredShim) error {
	if err := t.loadMeter(); err != nil {
		return err
	}
	if err := t.loadTurn(left.p, left.started); err != nil {
		return err
	}
	// enroll claims the epoch that the meter has, so an interrupted freeze or thaw must be recovered first. Otherwise the
	// task could claim an epoch that it was giving up.
	if err := t.enroll(left.p); err != nil {
		return err
	}
	ctx := t.startContext() // sets giveUp, which others may call once the task is listed
	t.d.add(t)
	t.publishService()
	t.log.Info("task taken up", "lease", t.lease())
	t.d.wg.Go(func() {
		defer t.giveUp()
		then(ctx)
	})
	return nil
}

// attach attaches to the task's shim. If the spec exists but the shim hasn't recorded its
// process yet, it retries for a second: hostd may have been killed right after the launch.
func (t *task) attach() (container.Proc, error) {
	for range 20 {
		p, err := t.d.runner.Attach(t.dir, &t.rec.Request)
		if !errors.Is(err, shim.ErrNotLaunched) {
			return p, err
		}
		if _, err := os.Stat(filepath.Join(t.dir, shim.SpecFile)); err != nil {
			break
		}
		if !machine.Sleep(t.d.ctx, 50*time.Millisecond) {
			break
		}
	}
	return t.d.runner.Attach(t.dir, &t.rec.Request)
}

// loadTurn recovers an interrupted freeze or thaw, before any checkpoint meters past it.
func (t *task) loadTurn(p container.Proc, started *shim.Started) error {
	t.meterMu.Lock()
	defer t.meterMu.Unlock()
	if started != nil && t.record().Turn != nil {
		if err := t.startMeter(started); err != nil { // nothing is recorded of it yet
			return err
		}
		t.resumeTurn(p, nil)
	}
	if started != nil {
		t.setFrozenStage(t.detectFrozen(p))
	}
	return nil
}

// readStarted returns the shim's record of the command's start, or nil if there is none. An
// error means that a record may exist but can't be read.
func readStarted(p container.Proc) (*shim.Started, error) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	started, err := p.Started(ctx)
	var failed *shim.StartError
	if errors.Is(err, context.Canceled) || errors.Is(err, shim.ErrNoExit) || errors.As(err, &failed) {
		return nil, nil
	}
	return started, err
}
