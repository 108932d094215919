package pgmember

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/dbstatus"
	"github.com/joulecloud/joule/internal/pgrules"
)

const (
	observeEvery = 100 * time.Millisecond
	slotEvery    = 10 * time.Millisecond // a failover waits for this once
	giveUpPause  = 30 * time.Second      // for which a member shows why it ends
	slotWaitMax  = 5 * time.Minute       // for anything but a restore. The member then ends, which frees the slot
)

// supervisor runs a member. Only status, config and the atomic fields are shared with other goroutines.
type supervisor struct {
	status      *status
	config      *config
	outruns     atomic.Bool               // the primary writes faster than its standbys replay
	streamed    atomic.Int64              // the end of this standby's WAL, while it streams and can take over; otherwise 0
	tailSavedAt atomic.Pointer[time.Time] // see tail.savedAt; nil until the member is the primary

	began   time.Time
	rules   pgrules.Member
	server  *server // nil: it is stopped
	isOpen  bool    // the server has accepted connections
	db      *session
	actedAt time.Time // when the last action ended

	collationCheckedAt time.Time

	startErrors   []error // since the rules last heard of a start
	startVersion  int     // of the configuration with which the server has started
	configVersion int     // that the server was last compared with
	outdated      bool    // it needs a restart for that version
}

// supervise runs the member until ctx ends, or until it fails. The task's restart then frees the slot.
func supervise(ctx context.Context) error {
	s := &supervisor{began: time.Now(), status: &status{faults: map[string]string{}}, db: localSession(runDir)}
	s.config = &config{status: s.status}
	if err := s.prepare(ctx); err != nil {
		return s.giveUp(ctx, err)
	}

	var helpers sync.WaitGroup
	helping, stopHelpers := context.WithCancel(ctx)
	asking, stopAsking := context.WithCancel(helping)
	answers := make(chan answer)
	helpers.Go(func() { s.askPrimary(asking, answers) })
	helpers.Go(func() { s.guard(helping) })
	helpers.Go(func() { s.throttle(helping) })
	helpers.Go(func() { s.keepBackups(helping) })
	helpers.Go(func() { s.keepTail(helping) })

	facts, err := s.standBy(ctx, answers)
	stopAsking()
	if err == nil {
		err = s.lead(ctx, facts)
	}
	stopHelpers()
	helpers.Wait()
	if ctx.Err() == nil {
		return err // a standby takes over sooner than this server would shut down
	}
	if s.isOpen { // clients go on during this checkpoint, which leaves little for the one that they wait for
		checkpoint(context.WithoutCancel(ctx))
	}
	return s.stopServer()
}

func (s *supervisor) prepare(ctx context.Context) error {
	if err := checkJob(); err != nil {
		return err
	}
	version, err := output(command(ctx, "postgres", "-V"))
	if err != nil {
		return fmt.Errorf("the image has no PostgreSQL: %w", err)
	}
	_, err = exec.LookPath("pgbackrest")
	if err != nil && bucket()+os.Getenv("SOURCE") != "" {
		return errors.New("the image has no pgbackrest")
	}
	s.rules = pgrules.Member{ImageVersion: majorVersion(version), RestoreAfterMs: number(os.Getenv("RESTORE_AFTER")) * 1000, Disk: disk()}

	err = errors.Join(os.MkdirAll(homeDir, 0o755), os.RemoveAll(oldDir), os.RemoveAll(newDir), os.RemoveAll(rehearsalDir))
	if err == nil && (!exists(dataDir) || read(copyFile) == "") {
		err = renameCopy()
	}
	return errors.Join(err, s.config.refresh(ctx))
}

// giveUp shows an error for a while, and returns it.
func (s *supervisor) giveUp(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		s.say(dbstatus.Failed, err.Error())
		machine.Sleep(ctx, giveUpPause)
	}
	return err
}

func (s *supervisor) say(role, text string) { s.status.say(read(copyFile), role, text) }

// standBy follows the rules until they promote this member. It returns the facts of that moment.
func (s *supervisor) standBy(ctx context.Context, answers <-chan answer) (pgrules.Facts, error) {
	var waitedWithSlot time.Duration
	for {
		facts, err := s.observe(ctx)
		if err != nil {
			return facts, err
		}
		if err := s.hear(facts, answers); err != nil {
			return facts, err
		}
		s.noteStreaming(facts)
		decision := s.rules.Decide(facts)
		waitedWithSlot += observeEvery
		if !facts.HasSlot {
			waitedWithSlot = 0
		}
		if waitedWithSlot > slotWaitMax {
			return facts, fmt.Errorf("it has the slot, and is no primary after %v: %s", slotWaitMax, decision.Text)
		}
		if err := s.report(decision); err != nil {
			return facts, err
		}
		switch decision.Action {
		case pgrules.Promote:
			return facts, nil
		case pgrules.Wait:
			err = awaitSlotChange(ctx, facts.HasSlot)
		default:
			err = s.act(ctx, facts, decision.Action)
			s.actedAt = time.Now()
		}
		if err != nil {
			return facts, err
		}
	}
}

func (s *supervisor) noteStreaming(f pgrules.Facts) {
	if f.Streaming && f.Listed() {
		s.streamed.Store(f.Received)
	} else {
		s.streamed.Store(0)
	}
}

// awaitSlotChange waits for observeEvery at most.
func awaitSlotChange(ctx context.Context, hadSlot bool) error {
	for range observeEvery / slotEvery {
		if !machine.Sleep(ctx, slotEvery) || hasSlot() != hadSlot {
			break
		}
	}
	return ctx.Err()
}

const standbyFactsSQL = `select greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0', pg_last_wal_replay_lsn() - '0/0',
	exists (select from pg_stat_wal_receiver where sender_host <> '' and last_msg_receipt_time > now() - interval '2s')`

func (s *supervisor) observe(ctx context.Context) (pgrules.Facts, error) {
	f := pgrules.Facts{UptimeMs: time.Since(s.began).Milliseconds(), Copy: read(copyFile)}
	f.HasSlot = hasSlot()
	f.Memo = readMemo()
	f.TakeOver = strings.TrimSpace(item("take_over"))
	f.Sealed = strings.Fields(item("stopped"))
	if exists(dataDir) {
		lineage, err := os.ReadFile(filepath.Join(dataDir, lineageName))
		if err != nil { // the data must not count as missing
			return f, s.giveUp(ctx, err)
		}
		f.Lineage = strings.TrimSpace(string(lineage))
		f.DataVersion = majorVersion(read(dataDir + "/PG_VERSION"))
	}

	switch {
	case s.server == nil:
		return f, nil
	case !s.isOpen && s.server.hasEnded():
		s.startFailed(f)
		return f, s.stopServer()
	case !s.isOpen && !s.server.isOpen():
		f.Server = pgrules.Starting
		return f, nil
	case !s.isOpen:
		s.startSucceeded()
		s.isOpen = true
		s.actedAt = time.Now()
	}
	rows, err := s.db.rows(ctx, standbyFactsSQL)
	if err != nil {
		return f, err
	}
	f.Server = pgrules.Running
	f.Received, f.Replayed, f.Streaming = number(rows[0][0]), number(rows[0][1]), rows[0][2] == "t"
	s.checkCollation(ctx)
	f.Outdated, err = s.needsRestart(ctx)
	return f, err
}

// startsWithSettings is how often a start is tried with the customer's settings before it is tried without them.
const startsWithSettings = 2

// startFailed finds out whether the customer's settings are the cause, before the rules learn of the failure.
func (s *supervisor) startFailed(f pgrules.Facts) {
	s.startErrors = append(s.startErrors, s.server.err)
	if item("config") != "" && len(s.startErrors) <= startsWithSettings {
		if len(s.startErrors) == startsWithSettings {
			s.config.dropSettings()
		}
		return
	}
	s.rules.Failed(f, pgrules.Start, s.server.err.Error())
	s.startErrors = nil
	s.config.checkAgain()
}

func (s *supervisor) startSucceeded() {
	if len(s.startErrors) == startsWithSettings {
		s.status.fault(dbstatus.FaultSettings, "it couldn't start with its settings, and ignores them", s.startErrors[0].Error())
	}
	s.startErrors = nil
	s.rules.Done(pgrules.Start)
}

// needsRestart reports whether the configuration has a change that the server can't load while it runs.
func (s *supervisor) needsRestart(ctx context.Context) (bool, error) {
	version, revision := s.config.current()
	if version == s.configVersion {
		return s.outdated, nil
	}
	pending, err := s.db.value(ctx, `select exists (select from pg_file_settings f join pg_settings s on lower(s.name) = lower(f.name)
		where context = 'postmaster' and error is not null)`)
	if err != nil {
		return false, err
	}
	s.configVersion = version
	s.outdated = pending == "t" && version != s.startVersion
	if !s.outdated {
		s.status.change(func(m *dbstatus.Member) { m.Revision = revision })
	}
	return s.outdated, nil
}

// hear takes the primary's answer, if one has arrived.
func (s *supervisor) hear(facts pgrules.Facts, answers <-chan answer) error {
	var a answer
	select {
	case a = <-answers:
	default:
		return nil
	}
	if a.askedAt.Before(s.actedAt) {
		return nil
	}
	s.rules.Hear(facts, a.Answer)
	if a.Outcome != pgrules.Answered || facts.Server != pgrules.Running || bucket() == "" {
		return nil
	}
	return errors.Join(update(gapFile, a.gap), update(archivedFile, a.archived))
}

func (s *supervisor) report(d pgrules.Decision) error {
	s.say(d.Role, d.Text)
	ready := ""
	if d.Ready {
		ready = "ready"
	}
	return errors.Join(update(progressFile, strconv.FormatInt(d.Progress, 10)), update(readyFile, ready))
}

// act carries an action out. An error ends the task.
func (s *supervisor) act(ctx context.Context, facts pgrules.Facts, action pgrules.Action) error {
	var err error
	switch action {
	case pgrules.Start:
		return s.startStandby(ctx, facts.Copy) // observe reports the result
	case pgrules.Stop:
		err = s.stopServer()
	case pgrules.Create:
		err = s.create(ctx)
	case pgrules.Restore:
		err = s.restoreBackup(ctx, facts)
	case pgrules.Clone:
		err = clone(ctx, facts)
	case pgrules.Rewind:
		err = s.rewind(ctx)
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err == nil:
		s.rules.Done(action)
	case action == pgrules.Clone || action == pgrules.Rewind:
		facts.UptimeMs = time.Since(s.began).Milliseconds()
		s.rules.Failed(facts, action, err.Error())
	default:
		return s.giveUp(ctx, err)
	}
	return nil
}

func (s *supervisor) startStandby(ctx context.Context, copyName string) error {
	if err := prepareStandby(); err != nil {
		return err
	}
	// A slot takes one connection at a time, so the primary never counts a copy twice.
	conninfo := fmt.Sprintf("%s application_name=%s options='-c wal_sender_timeout=%s'", libpqConninfo(), copyName, os.Getenv("STANDBY_TIMEOUT"))
	return s.startServer(ctx, "primary_slot_name=copy_"+copyName, "primary_conninfo="+conninfo)
}

func (s *supervisor) startServer(ctx context.Context, settings ...string) error {
	if err := s.config.refresh(ctx); err != nil {
		return err
	}
	s.startVersion, _ = s.config.current()
	started, err := startServer(dataDir, configFile, settings...)
	if err != nil {
		return err
	}
	s.server = started
	s.configVersion = 0
	return s.config.change(func(in *configInputs) { in.server = started })
}

func (s *supervisor) stopServer() error {
	if s.server == nil {
		return nil
	}
	limit := stopLimit
	if exists(primaryFile) {
		limit = primaryStopLimit
		s.endConsumers()
	}
	s.db.close()
	s.server.stop(stopCleanly, limit)
	s.server = nil
	s.isOpen = false
	return s.config.change(func(in *configInputs) { in.server = nil })
}

// endConsumers ends the replication sessions of others than the standbys. A clean shutdown would wait until they have
// confirmed all WAL.
func (s *supervisor) endConsumers() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	// If this fails, the shutdown's limit ends them.
	_ = s.db.exec(ctx, "select pg_terminate_backend(pid) from pg_stat_replication where usename <> 'replicator'")
}
