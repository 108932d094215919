package hostd

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/spool"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/wire"
)

// task is one invocation of a Nomad task, from the request until it is
// destroyed. Its fields are grouped by what guards them. Take meterMu before mu.
type task struct {
	// No lock: these are set before the daemon lists the task, and never change afterwards.
	d           *daemon
	id          string
	dir         string
	log         *slog.Logger
	alloc, name string           // Nomad's allocation and task
	service     *hostapi.Service // nil: it has none
	strict      bool             // its pool's fence is
	pool        *hostapi.Pool    // nil: it is of none
	reach       []string         // the private names that it uses
	memory      int64            // MiB that it may grow to
	reserved    int64            // MiB
	login       *hostapi.Login   // its job's for the image's registry: in memory alone
	devices     []string         // UUIDs of the GPUs it holds until it has exited
	stopIdle    time.Duration    // see stopWhenIdle; 0: never
	giveUp      func()           // ends a start under way
	// unstopped ends when signalled is set.
	unstopped   context.Context
	markStopped context.CancelFunc
	// ready is closed when the start has come to an end: the task runs, or has
	// exited, or start holds why there is no task.
	ready    chan struct{}
	exited   chan struct{}
	finished chan struct{}
	stuck    chan struct{} // closed if its processes outlive their kill, in the driver of a dead card
	// restored is closed once a task of an earlier hostd is as far as that one may have reported. nil: it is already.
	restored <-chan struct{}

	// No lock: the starting goroutine writes start before it closes ready, and others read it only afterwards.
	start error // if set, the task isn't listed any more

	// No lock: each of these belongs to one goroutine.
	expected  bool               // the starting goroutine's: the spool has word of its lease until outlast
	refusals  container.Refusals // watchNotices'
	allocGone int                // watchAllocs': looks in a row that didn't find its allocation

	// mu guards this group. Before the task is listed, admit and resume use rec and proc without it.
	mu       sync.Mutex
	rec      record
	proc     container.Proc // nil before the shim is launched
	started  *shim.Started  // nil before the task runs
	exit     *hostapi.Exit  // nil before it has exited
	endedAt  time.Time
	notes    []string // see hostapi.TaskStatus
	download string   // likewise
	// accounted is how long the driver's accounts say that its GPUs were used,
	// in ms; nil: they don't say.
	accounted *uint64

	// meterMu guards this group, including what meter points to. It also orders the
	// lease's records: it is held from a reading until the record with it is spooled.
	meterMu sync.Mutex
	meter   *meter.Meter
	final   bool                        // the final record is spooled
	base    uint64                      // see spool.Update.Base
	probes  [dimension.Extras]readProbe // nil: not metered, or not opened yet
	behind  bool                        // not all that it used under its epoch is in the spool
	capped  capState

	// These are atomic, or have a lock of their own.
	stage      atomic.Uint32                     // see lifecycle
	freezes    atomic.Uint64                     // how often it has been frozen
	gpu        atomic.Pointer[gpuTrack]          // nil: it has none, or isn't launched yet
	running    atomic.Pointer[container.Running] // nil before it runs
	member     atomic.Pointer[member]            // nil: its lease is of no pool, or isn't open yet
	asked      atomic.Int64                      // when its status was last asked for, see reconcileStart
	killsTold  atomic.Bool                       // see checkOOMKills
	gpuTold    atomic.Bool                       // see checkGPUFault
	sharedTold atomic.Bool                       // likewise
	signalled  atomic.Bool                       // a stop, ours or Nomad's, has come as far as its signal
	vacating   atomic.Bool                       // see vacate
	collected  atomic.Bool                       // see markCollected
	laterID    atomic.Pointer[string]            // see rename
	nomadStops atomic.Bool                       // see awaitDrain
	// ending is set by the first stop that we decided on ourselves: the command
	// that asked for it and a start that finds it on disk may come at once.
	ending     atomic.Bool
	recordWait recordWait
	notices    notices
	dropsTold  atomic.Uint64 // see checkDroppedOutput
}

func (d *daemon) newTask(rec record) *task {
	unstopped, markStopped := context.WithCancel(context.Background())
	return &task{
		unstopped:   unstopped,
		markStopped: markStopped,

		d:        d,
		id:       rec.Request.ID,
		dir:      d.taskDir(rec.Request.ID),
		alloc:    rec.Request.AllocID,
		name:     rec.Request.Task,
		service:  rec.Request.Service,
		strict:   rec.Request.Pool.Strict(),
		pool:     rec.Request.Pool,
		reach:    rec.Request.Reach,
		memory:   memoryLimit(&rec.Request),
		reserved: rec.Request.MemoryMiB,
		devices:  rec.Request.Devices,
		stopIdle: transferConfig(&rec.Request).StopIdle,
		log:      d.log.With("task", rec.Request.ID),
		ready:    make(chan struct{}),
		exited:   make(chan struct{}),
		finished: make(chan struct{}),
		stuck:    make(chan struct{}),
		giveUp:   func() {},
		rec:      rec,
	}
}

// save changes the task's record, on disk first.
func (t *task) save(change func(*record)) error { return t.saveBy(change, statefile.Write) }

func (t *task) saveBy(change func(*record), write func(path string, v any) error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	rec := t.rec
	change(&rec)
	if err := write(filepath.Join(t.dir, taskFile), &rec); err != nil {
		return err
	}
	t.rec = rec
	return nil
}

func (t *task) record() record {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.rec
}

// lease is the task's lease; 0 before it is open.
func (t *task) lease() wire.LeaseID {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rec.Grant == nil {
		return 0
	}
	return t.rec.Grant.Lease
}

// process returns the task's process; nil before it is launched.
func (t *task) process() container.Proc {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.proc
}

// hasExited says whether the task has ended, or never ran.
func (t *task) hasExited() bool {
	select {
	case <-t.exited:
		return true
	default:
		return false
	}
}

// restoredStatus waits until the task's state can't be an earlier one than an earlier hostd has reported.
func (t *task) restoredStatus(ctx context.Context) (*hostapi.TaskStatus, error) {
	if t.restored == nil {
		return t.status(), nil
	}
	select {
	case <-t.restored:
		return t.status(), nil
	case <-ctx.Done():
		return nil, apiError(hostapi.ErrUnavailable, "the caller gave up while task %q was restored", t.id)
	}
}

// status is the task as the API shows it.
func (t *task) status() *hostapi.TaskStatus {
	t.mu.Lock()
	defer t.mu.Unlock()
	st := &hostapi.TaskStatus{ID: t.nomadID(), State: hostapi.StateStarting, ContainerID: t.rec.ContainerID, Notes: slices.Clone(t.notes), Download: t.download, Notices: t.notices.all(), GPU: t.gpuStatus()}
	if t.rec.Grant != nil {
		st.LeaseID = uint64(t.rec.Grant.Lease)
	}
	if t.proc != nil {
		spec := t.proc.Spec()
		st.Runtime, st.RuntimeRoot, st.Bundle = spec.Runtime, spec.RuntimeRoot, spec.Bundle
	}
	if t.stopIdle > 0 {
		st.SessionsFile = filepath.Join(t.dir, sessionsFile)
	}
	st.Standby, st.Users, st.Pending = t.isFrozen(), t.userTraffic(), t.pending()
	if m := t.member.Load(); m != nil && t.exit == nil {
		st.Pool = &hostapi.PoolStatus{Epoch: m.active.Load(), Ready: t.rec.Ready, Stopping: t.rec.Stopping}
	}
	if t.started != nil {
		st.State, st.Pid = hostapi.StateRunning, t.started.Pid
		st.StartedAt = time.Unix(0, t.started.ExecWallNs)
	}
	if t.exit != nil {
		e := *t.exit
		st.State, st.Exit, st.CompletedAt = hostapi.StateExited, &e, t.endedAt
	}
	return st
}

// notesMax bounds what is kept of a start: Nomad keeps ten events of a task.
const notesMax = 8

// note keeps a word for the customer on what happens before the task runs.
func (t *task) note(text string) {
	t.log.Info("note", "text", text)
	t.mu.Lock()
	defer t.mu.Unlock()
	if hostapi.CodeOf(text) == hostapi.EventDownload {
		t.download = text
	} else if len(t.notes) < notesMax {
		t.notes = append(t.notes, text)
	}
}

// encodeState is what the spool keeps for a lease beside its chain: the meter,
// and whether its final record is made. It is stored in the same frame as the
// record that came of it, so that after a crash the two agree.
func encodeState(m *meter.Meter, final bool) ([]byte, error) {
	b := append(make([]byte, 0, 160), 0)
	if final {
		b[0] = 1
	}
	b, err := m.AppendBinary(b)
	if err != nil {
		return nil, fmt.Errorf("encode meter: %w", err)
	}
	return b, nil
}

func decodeState(b []byte) (m *meter.Meter, final bool, err error) {
	m = &meter.Meter{}
	return m, b[0] == 1, m.UnmarshalBinary(b[1:])
}

// update is the task's next record and state for the spool. With final it is
// the lease's last one. The caller holds meterMu.
func (t *task) update(final bool) (spool.Update, error) {
	state, err := encodeState(t.meter, final)
	if err != nil {
		return spool.Update{}, err
	}
	t.recordWait.restart()
	return spool.Update{Lease: t.lease(), Record: t.usageRecord(final), State: state, Base: t.base}, nil
}

// usageRecord returns the meter's totals as a record. The caller holds meterMu.
func (t *task) usageRecord(final bool) *wire.Record {
	u, g := t.meter.Usage(), t.meter.GPUUsage()
	return &wire.Record{
		Epoch:   u.Epoch,
		Known:   u.Known,
		Final:   final,
		Active:  u.Active,
		Standby: u.Standby,
		Quality: u.Quality,
		Extra:   t.meter.ExtraUsage(),

		GPUBusyMs:   g.BusyMs,
		GPUEnergyMJ: g.EnergyMJ,
	}
}

// held is what the lease reserves: what settlement granted, which is what the
// customer pays for.
func held(g *session.Grant, req *hostapi.StartRequest) meter.Held {
	h := meter.Held{GPUs: g.Resources.GPUs, MemoryMiB: g.Resources.MemoryMiB}
	if h.MemoryMiB == 0 {
		h.MemoryMiB = uint32(max(req.MemoryMiB, 0))
	}
	return h
}

// startMeter starts the meter at the exec, unless it runs already. The caller
// holds meterMu.
func (t *task) startMeter(s *shim.Started) error {
	if t.meter.State != meter.Idle {
		return nil
	}
	if !s.ExecStamped {
		t.meter.Quality |= wire.QualityStartUnstamped
	}
	if len(t.devices) > 0 {
		t.meter.HoldGPUs(t.devices, uint64(s.ExecWallNs/1000))
	}
	state, epoch := meter.Active, t.firstEpoch()
	if epoch == 0 {
		state = meter.Standby
	}
	defer t.showSlot()
	return t.meter.Start(meter.Reading{MonoNs: s.ExecMonoNs, CPUUsec: s.CPUBaseUsec, CPUKnown: true, GPU: t.gpuReading()}, state, epoch)
}

// firstEpoch is the epoch under which the task begins; 0: it has no slot.
func (t *task) firstEpoch() uint32 {
	rec := t.record()
	if rec.Member && rec.Grant.Epoch <= rec.GivenUp {
		return 0
	}
	return max(rec.Grant.Epoch, 1)
}

// showSlot has others know whether the task is active. The caller holds meterMu.
func (t *task) showSlot() {
	defer t.publishService()
	if m := t.member.Load(); m != nil {
		epoch := uint32(0)
		if t.meter.State == meter.Active && t.meter.Epoch > t.record().GivenUp { // else it is overtime
			epoch = t.meter.Epoch
		}
		m.active.Store(epoch)
	}
}

func reading(s shim.Sample) meter.Reading {
	r := meter.Reading{MonoNs: s.MonoNs}
	if s.CPUUsec != nil {
		r.CPUUsec, r.CPUKnown = *s.CPUUsec, true
	}
	return r
}

// seqStride is more records than a lease ever has.
const seqStride = 1 << 40

// loadMeter restores the meter from the spool. A lease that the spool doesn't
// know though its task was launched lost its chain with a damaged file: its
// totals come again from the last turn or the start's stamps, exactly. Its
// sequence goes on from a base that is on disk before it is used and beyond
// every sequence given out before: past the last base where the chain was lost
// before, whatever has become of the clock.
func (t *task) loadMeter() error {
	rec := t.record()
	chain, ok, err := t.d.spool.Chain(rec.Grant.Lease)
	if err != nil {
		return err
	}
	t.meterMu.Lock()
	defer t.meterMu.Unlock()
	t.meter = meter.New(held(rec.Grant, &rec.Request))
	if !ok {
		t.behind = true
		if rec.Turned != nil {
			t.meter = rec.Turned.Clone()
		}
		t.base = max(uint64(max(t.d.around.now().UnixMilli(), 0)), rec.SeqBase+seqStride)
		return t.save(func(r *record) { r.SeqBase = t.base })
	}
	if chain.State == nil {
		return nil
	}
	if t.meter, t.final, err = decodeState(chain.State); err != nil {
		return fmt.Errorf("decode meter of lease %d: %w", rec.Grant.Lease, err)
	}
	if rec.Turned != nil && rec.Turned.LastNs > t.meter.LastNs {
		t.meter, t.behind = rec.Turned.Clone(), true // hostd was killed before the turn was in the spool
	}
	return nil
}
