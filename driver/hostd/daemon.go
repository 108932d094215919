package hostd

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/driver/internal/paycheck"
	"github.com/joulecloud/joule/internal/dirlock"
	"github.com/joulecloud/joule/internal/presigned"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/nomadlink"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/owner"
	"github.com/joulecloud/joule/driver/release"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/driver/spool"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/driver/telemetry"
	"github.com/joulecloud/joule/keepalive"
	"github.com/joulecloud/joule/settlement/wire"
)

// daemon is a running hostd.
type daemon struct {
	online     online
	owner      askedPause
	traffic    monthTraffic
	outbox     telemetry.Outbox
	sleepFault atomic.Value // a string, see inhibitSleep
	refused    atomic.Value // a string, see refusedBucket

	cfg      Config
	log      *slog.Logger
	runner   runner
	around   surroundings
	spool    *spool.Spool
	sessions *session.Sessions
	terms    *terms
	todos    *todos
	gpus     *gpus
	relays   *relays
	meetings *meetings
	health   Health
	networks leakedNetworks
	boot     string

	paycheck  *paycheck.Checker
	nomadLink *nomadlink.Port // nil: see Config.NomadLink

	bucketBandwidth presigned.Bandwidth
	bucketChanged   chan struct{} // standing has another Bucket

	ctx     context.Context // ends when hostd does
	cancel  context.CancelCauseFunc
	wg      sync.WaitGroup // of everything that uses the spool
	recheck chan struct{}  // the checkpoint interval has changed

	mu    sync.Mutex
	tasks map[string]*task
	order []*task       // see list; nil: tasks have come or gone since
	asked time.Duration // the checkpoint interval a server asked for

	spoolErr error // of the last checkpoint
	standing session.Standing
}

// host is what the sessions speak for.
type host struct {
	*daemon
	*terms
}

// Run is the host's daemon. It returns nil when ctx ends; the tasks run on, and
// the next Run takes them up. ErrAlreadyRunning: another process serves the
// data directory, by right (see takeOver). It may be called once at a time per data directory.
func Run(ctx context.Context, cfg Config, log *slog.Logger) error {
	if os.Getenv("GOGC") == "" {
		// Of what hostd spends with hundreds of idle tasks, a tenth would be
		// collecting a heap of a few MiB. GOMAXPROCS=1 would save 0.04 % of a core, but
		// then a thaw waits for a checkpoint's fdatasync.
		debug.SetGCPercent(300)
	}
	cfg.setPaths()
	tasks, around := cfg.tasks(), system()
	cores, err := cfg.soldCores()
	if err != nil {
		return err
	}
	tasks.Cores, around.cores = cores, cores
	around.machine, err = owner.ReadMachine("")
	if err != nil {
		log.Warn("this machine's cores and memory are unknown, so it can't be measured", "error", err)
	}
	if cfg.PlainProcesses {
		log.Warn("tasks run as plain processes, without isolation: don't sell this host to strangers")
	}
	return run(ctx, cfg, newRunner(&cfg, tasks), around, log)
}

// surroundings are what tests change around a hostd.
type surroundings struct {
	openWait time.Duration    // for a settlement server to open a lease
	now      func() time.Time // the wall clock: it may be stepped at any time
	cores    []int            // that tasks may run on; nil: all
	machine  *owner.Machine   // nil: unknown

	allocEvery time.Duration // between looks for the tasks' allocations

	slotWait    time.Duration // for a majority to let a fenced task run
	probeEvery  time.Duration // between questions whether a task is ready
	unreadyFrom time.Duration // that its customer is told that it isn't

	deliveryWait   time.Duration // for a run's results, after its card has died
	successorWait  time.Duration // for another member to take the slot of one that is stopped
	overtimeAfter  time.Duration // without a slot, before a member costs the host's prices
	uncollectedFor time.Duration // before a member is stopped whose start Nomad never heard of

	vacateStep   time.Duration               // see vacate
	inhibitSleep func(context.Context) error // see machine.InhibitSleep
	shuttingDown func() bool                 // see machine.ShuttingDown

	syncDir func(string) error // see statefile.SyncDir

	reached func(from, to stage) // is told of every task; nil: nobody
}

func system() surroundings {
	return surroundings{openWait: openWait, now: time.Now, allocEvery: allocEvery, slotWait: slotWait, probeEvery: probeEvery, unreadyFrom: unreadyFrom,
		deliveryWait: deliveryWait, successorWait: successorWait, overtimeAfter: overtimeAfter, uncollectedFor: uncollectedFor, vacateStep: vacateStep, inhibitSleep: machine.InhibitSleep,
		shuttingDown: machine.ShuttingDown, syncDir: statefile.SyncDir}
}

func run(ctx context.Context, cfg Config, r runner, around surroundings, log *slog.Logger) (err error) {
	if err := cfg.Validate(); err != nil {
		return err
	}
	if err := os.MkdirAll(cfg.DataDir, 0o700); err != nil {
		return fmt.Errorf("make data_dir: %w", err)
	}
	held, err := takeOver(ctx, &cfg, log)
	if err != nil {
		return err
	}
	defer func() { _ = dirlock.Release(held) }() // at worst, the lock ends with the process
	if err := r.Open(log); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	key, err := hostKey(cfg.DataDir)
	if err != nil {
		return err
	}
	boot, bootRaw, err := machine.BootID()
	if err != nil {
		return err
	}
	sp, err := spool.Open(filepath.Join(cfg.DataDir, spoolFile), log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, sp.Close()) }()

	d := &daemon{
		cfg: cfg, log: log, runner: r, around: around, spool: sp, boot: boot,
		recheck: make(chan struct{}, 1),
		tasks:   map[string]*task{},
		gpus:    newGPUs(cfg.GPU, log),
		terms:   newTerms(cfg.MinSlotLease),
		relays:  newRelays(),
	}
	d.paycheck = paycheck.New(filepath.Join(cfg.DataDir, "receipts"), key.Public().(ed25519.PublicKey), around.now, log)
	d.bucketChanged = make(chan struct{}, 1)
	d.meetings = newMeetings(&cfg, key)
	d.loadPause()
	d.loadTraffic()
	d.gpus.sold = cfg.Sell.GPUs
	d.gpus.findings.Load(filepath.Join(cfg.DataDir, verdictsFile), boot, log)
	d.gpus.trials.runner, _ = r.(cudaRunner)
	d.gpus.mappedIDs = cfg.Isolation.UserNamespace != container.Off
	if err := d.gpus.cards.load(filepath.Join(cfg.DataDir, cardsFile)); err != nil {
		log.Warn("the GPUs that this host had aren't known", "error", err)
	}
	d.ctx, d.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	defer d.cancel(nil)
	defer context.AfterFunc(ctx, func() {
		d.prepareExit()
		d.cancel(context.Cause(ctx))
	})()

	sc := session.Default()
	sc.Host, sc.Class, sc.Version, sc.Key = cfg.Host, cfg.Class, release.Version(), key
	sc.BootID, sc.Servers, sc.CAFile, sc.Now = bootRaw, cfg.Servers, cfg.CAFile, around.now
	sc.ServersFile = filepath.Join(cfg.DataDir, serversFile)
	if _, err := rand.Read(sc.Incarnation[:]); err != nil {
		return fmt.Errorf("make incarnation: %w", err)
	}
	if d.sessions, err = session.New(sc, host{d, d.terms}, log); err != nil {
		return err
	}
	if d.todos, err = newTodos(sp, around.now, log); err != nil {
		return err
	}
	d.todos.sessions = d.sessions
	d.bucketBandwidth = presigned.NewBandwidth(d.cfg.Sell.Bandwidth)

	srv, err := d.listen()
	if err != nil {
		return err
	}
	// From here on goroutines use the spool: it is closed after them.
	defer d.wg.Wait()
	defer d.cancel(nil)
	if err := d.load(); err != nil {
		return errors.Join(err, srv.close())
	}
	d.todos.takeUp(d.outlast)
	if err := r.Sweep(func(id string) bool { _, err := os.Lstat(filepath.Join(d.tasksDir(), id)); return err == nil }); err != nil {
		log.Error("roots of tasks that are no more can't all be removed", "error", err)
	}
	d.wg.Go(func() { d.sessions.Run(d.ctx) })
	d.startNomadLink()
	d.wg.Go(func() { d.todos.run(d.ctx) })
	d.wg.Go(d.checkpoints)
	limits := container.Limits{DiskMax: cfg.Isolation.DiskMax, CacheDir: cfg.Images.CacheDir, Cores: around.cores}
	d.wg.Go(func() { limits.Watch(d.ctx, d.running) })
	d.wg.Go(func() { r.WatchNetworks(d.ctx, d.running) })
	d.wg.Go(d.watchAllocs)
	d.wg.Go(d.watchNotices)
	d.wg.Go(d.watchPause)
	d.wg.Go(d.watchRegionBucket)
	d.wg.Go(d.keepTraffic)
	d.wg.Go(func() { d.drainForPauses(key) })
	d.wg.Go(func() { d.answerChallenges(key) })
	d.wg.Go(func() { d.proveDistances(key) })
	d.wg.Go(d.keepAwake)
	d.wg.Go(func() { keepalive.WatchAddresses(d.ctx) })
	d.wg.Go(func() { d.paycheck.Run(d.ctx, d.sessions) })
	d.wg.Go(func() { d.outbox.Run(d.ctx, d.sessions) })
	d.wg.Go(d.superviseRelay)
	d.wg.Go(func() { d.gpus.run(d.ctx) })
	d.wg.Go(d.tryIdleGPUs)
	d.wg.Go(d.watchIdleGPUs)
	srv.serve()
	log.Info("hostd runs", "host", cfg.Host, "class", cfg.Class, "data_dir", cfg.DataDir, "socket", cfg.Socket,
		"tasks", len(d.list()), "spool_records", sp.Count())

	select {
	case err = <-srv.failed:
		err = fmt.Errorf("serve %q: %w", cfg.Socket, err)
	case <-d.ctx.Done():
		// The caller's end is no error; our own reason is.
		if cause := context.Cause(d.ctx); ctx.Err() == nil {
			err = cause
		}
	}
	d.cancel(nil)
	err = errors.Join(err, srv.close())
	d.wg.Wait()
	log.Info("hostd stops, tasks run on", "tasks", len(d.list()), "spool_records", sp.Count())
	return err
}

func (d *daemon) tasksDir() string { return filepath.Join(d.cfg.DataDir, tasksDir) }

func (d *daemon) taskDir(id string) string {
	return filepath.Join(d.tasksDir(), hostapi.ContainerID(id))
}

// outlast has the record of a task on disk that an earlier hostd began; false:
// there is no such task.
func (d *daemon) outlast(id string) bool {
	t, err := d.task(id)
	if err != nil || t.lease() == 0 {
		return false
	}
	// The record is written again, because a sync that the earlier hostd saw fail wouldn't be repeated (rule P1).
	if err := t.save(func(*record) {}); err != nil {
		t.log.Error("the task's record may not outlive a power failure", "error", err)
		return true
	}
	t.outlast()
	return true
}

func notFound(id string) error { return apiError(hostapi.ErrNotFound, "no task %q on this host", id) }

// task finds a task by its first id, or by the one that Nomad has given it since.
func (d *daemon) task(id string) (*task, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if t := d.tasks[id]; t != nil {
		return t, nil
	}
	for _, t := range d.tasks {
		if t.nomadID() == id {
			return t, nil
		}
	}
	return nil, notFound(id)
}

// list returns the tasks in the order of their ids. The caller may not change it.
func (d *daemon) list() []*task {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.order == nil {
		d.order = make([]*task, 0, len(d.tasks))
		for _, id := range slices.Sorted(maps.Keys(d.tasks)) {
			d.order = append(d.order, d.tasks[id])
		}
	}
	return d.order
}

// add puts the task on the list.
func (d *daemon) add(t *task) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.addLocked(t)
}

func (d *daemon) addLocked(t *task) { d.tasks[t.id], d.order = t, nil }

// forget takes the task off the list.
func (d *daemon) forget(t *task) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.tasks[t.id] == t {
		delete(d.tasks, t.id)
		d.order = nil
	}
}

// running lists the tasks that run.
func (d *daemon) running() []*container.Running {
	tasks := d.list()
	out := make([]*container.Running, 0, len(tasks))
	for _, t := range tasks {
		if r := t.running.Load(); r != nil && !t.hasExited() {
			out = append(out, r)
		}
	}
	return out
}

func (d *daemon) byLease(lease wire.LeaseID) *task {
	for _, t := range d.list() {
		if t.lease() == lease {
			return t
		}
	}
	return nil
}

// Leases implements session.Host.
func (d *daemon) Leases() []wire.LeaseID {
	tasks := d.list()
	out := make([]wire.LeaseID, 0, len(tasks))
	for _, t := range tasks {
		if id := t.lease(); id != 0 && !t.hasExited() {
			out = append(out, id)
		}
	}
	return out
}

// Pending implements session.Host.
func (d *daemon) Pending(limit int) ([]wire.Record, error) {
	rs, err := d.spool.Pending(limit)
	d.fatal(err)
	d.paycheck.Expect(rs)
	return rs, err
}

// Settled implements session.Host.
func (d *daemon) Settled(outcomes []session.Outcome) error {
	acked := make([]spool.Acked, 0, len(outcomes))
	for _, o := range outcomes {
		acked = append(acked, spool.Acked{Lease: o.Lease, Seq: o.Seq})
		switch o.Status {
		case joulev1.RecordStatus_RECORD_STATUS_ACCEPTED, joulev1.RecordStatus_RECORD_STATUS_REPEAT, joulev1.RecordStatus_RECORD_STATUS_OLD:
			continue
		}
		d.log.Error("usage record refused for good", "lease", o.Lease, "seq", o.Seq, "status", o.Status)
		switch o.Status {
		case joulev1.RecordStatus_RECORD_STATUS_LEASE_CLOSED:
			d.stopLease(o.Lease, "stopped: the settlement cluster has closed the lease")
		case joulev1.RecordStatus_RECORD_STATUS_UNKNOWN_LEASE, joulev1.RecordStatus_RECORD_STATUS_WRONG_HOST:
			d.stopLease(o.Lease, "stopped: the settlement cluster knows no such lease on this host")
		}
	}
	d.allowWaits(outcomes)
	err := d.spool.Ack(acked...)
	d.fatal(err)
	return err
}

// Stop implements session.Host.
func (d *daemon) Stop(lease wire.LeaseID, why joulev1.StopReason) {
	reason := "stopped by the settlement cluster"
	switch why {
	case joulev1.StopReason_STOP_REASON_FUNDS:
		reason = "stopped: the customer's funds ran out"
	case joulev1.StopReason_STOP_REASON_BUDGET:
		reason = "stopped: the job's budget is used up"
	case joulev1.StopReason_STOP_REASON_OPERATOR:
		reason = "stopped by an operator of the settlement cluster"
	case joulev1.StopReason_STOP_REASON_UNKNOWN_LEASE:
		reason = "stopped: the settlement cluster knows no such lease on this host"
	}
	d.stopLease(lease, reason)
}

// stopLease stops the lease's task, if there is one, without waiting for it.
func (d *daemon) stopLease(lease wire.LeaseID, reason string) {
	t := d.byLease(lease)
	if t == nil || t.hasExited() {
		return
	}
	d.wg.Go(func() { t.stopFor(reason, stopGrace) })
}

// CheckpointEvery implements session.Host.
func (d *daemon) CheckpointEvery(every time.Duration) {
	d.mu.Lock()
	changed := d.asked != every
	d.asked = every
	d.mu.Unlock()
	if changed {
		select {
		case d.recheck <- struct{}{}:
		default:
		}
	}
}

// Standing implements session.Host.
func (d *daemon) Standing(st session.Standing) {
	d.online.answered(machine.Boot(), time.Now())
	d.mu.Lock()
	defer d.mu.Unlock()
	if st.Refused != d.standing.Refused {
		d.log.Info("settlement's word on new leases has changed", "refused", st.Refused)
	}
	if st.Bucket != d.standing.Bucket {
		select {
		case d.bucketChanged <- struct{}{}:
		default:
		}
	}
	d.standing = st
	if st.Compact {
		d.spool.WriteCompact()
	}
}

func (d *daemon) setSpoolError(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.spoolErr = err
}

func (d *daemon) spoolFailed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.spoolErr != nil
}
