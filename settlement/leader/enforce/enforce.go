package enforce

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/joulecloud/joule/settlement/leader/silence"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Mode says what is done about what is found.
type Mode int

// The modes. Leases of hosts that are lost are closed in all of them: that a
// customer's money is free again must not hang on whether suppliers are fined.
const (
	Simulate Mode = iota // it is logged what a fine would come to; nobody is fined, now or later
	On                   // fines are issued
	Off                  // offences are not looked at
)

// Rules say when a host is lost.
type Rules struct {
	Silence   time.Duration // for which a majority of the servers has not heard it
	MassPPM   uint32        // where more than this share of the hosts is silent at once, it is nobody's fault (rule T3)
	LeaderAge time.Duration // for which this server must have led without a pause
}

// Config holds the enforcer's values.
type Config struct {
	Mode     Mode
	Rules    Rules
	Interval time.Duration // between two looks
}

// Default returns the values that suit strangers' machines: one that reboots
// has time to come back.
func Default() Config {
	return Config{Rules: Rules{Silence: 10 * time.Minute, MassPPM: 200_000, LeaderAge: 10 * time.Minute}, Interval: 15 * time.Second}
}

// Node is the replicated ledger.
type Node interface {
	Read(ctx context.Context, fn func(*ledger.Ledger) error) error
	Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error)
}

// Allocations says what Nomad knows.
type Allocations interface {
	// Lost reports whether Nomad has given an allocation's node up.
	Lost(ctx context.Context, allocID string) (bool, error)
}

// Deps are what an enforcer works with.
type Deps struct {
	Node          Node
	Witnesses     silence.Witnesses
	Nomad         Allocations
	Heard         func(host uint32) time.Duration // for how long this server has not heard a host
	InMassFailure func(host uint32) bool          // whether it fell silent together with too many others
	// LeaderSince returns from when this server has led without a longer pause.
	LeaderSince func(pauseMax time.Duration) time.Time
}

// Enforcer looks for what is to be fined.
type Enforcer struct {
	cfg    Config
	d      Deps
	log    *slog.Logger
	logged map[string]bool
	next   uint32 // the first offence that may still be open
}

// New returns an enforcer; Run makes it work.
func New(cfg Config, d Deps, log *slog.Logger) *Enforcer {
	return &Enforcer{cfg: cfg, d: d, log: log, logged: map[string]bool{}, next: 1}
}

// Run is a duty of the leader: it closes lost leases and issues fines until ctx ends.
func (e *Enforcer) Run(ctx context.Context) {
	tick := time.NewTicker(e.cfg.Interval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if err := e.reconcile(ctx); err != nil && ctx.Err() == nil {
			e.log.LogAttrs(ctx, slog.LevelWarn, "offences wait", slog.Any("error", err))
		}
	}
}

// reconcile does one round: it closes the leases of lost hosts, then issues the fines that
// are due.
func (e *Enforcer) reconcile(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	err := e.lostHosts(ctx)
	if e.cfg.Mode != Off {
		err = errors.Join(err, e.fines(ctx))
	}
	return err
}

// once logs what was not logged before.
func (e *Enforcer) once(ctx context.Context, level slog.Level, msg string, attrs ...slog.Attr) {
	key := fmt.Sprint(msg, attrs)
	if len(e.logged) > loggedMax {
		clear(e.logged)
	}
	if !e.logged[key] {
		e.logged[key] = true
		e.log.LogAttrs(ctx, level, msg, attrs...)
	}
}

const loggedMax = 10_000

// suspect is a host that this server does not hear.
type suspect struct {
	id    ledger.HostID
	name  string
	alone bool // it is not one of many that fell silent together
}

// suspectsMax is how many hosts are judged in one round.
const suspectsMax = 1000

// lostHosts closes the leases of hosts that are lost.
func (e *Enforcer) lostHosts(ctx context.Context) error {
	var suspects []suspect
	var ids []uint32
	hosts, silent := 0, 0 // those at work, with open leases or heard, and the suspects among them
	err := e.d.Node.Read(ctx, func(l *ledger.Ledger) error {
		for id := ledger.HostID(1); id <= l.HostCount(); id++ {
			h, _ := l.HostByID(id)
			heard := e.d.Heard(uint32(id)) < e.cfg.Rules.Silence
			if h.OpenLeases > 0 || heard {
				hosts++
			}
			if h.OpenLeases > 0 && !heard {
				silent++
				if len(suspects) < suspectsMax {
					suspects = append(suspects, suspect{id: id, name: h.Name})
					ids = append(ids, uint32(id))
				}
			}
		}
		return nil
	})
	if err != nil || len(suspects) == 0 {
		return err
	}
	why := ""
	ages, ok := silence.AcrossServers(ctx, e.d.Witnesses, ids)
	if !ok {
		why = "no majority of the servers has answered"
	}
	if time.Since(e.d.LeaderSince(silence.Quiet)) < e.cfg.Rules.LeaderAge {
		why = "this server leads for too short a time"
	}
	if why != "" {
		e.once(ctx, slog.LevelWarn, "hosts are silent, and none is taken to be lost", slog.String("why", why),
			slog.Int("silent", silent), slog.Int("hosts", hosts))
		return nil
	}
	many := silence.TooMany(silent, hosts, e.cfg.Rules.MassPPM)
	open, err := e.openLeases(ctx, suspects)
	errs := []error{err}
	for i, s := range suspects {
		if ages[i] >= e.cfg.Rules.Silence {
			s.alone = !many && !e.d.InMassFailure(ids[i])
			errs = append(errs, e.lost(ctx, s, open[s.id]))
		}
	}
	return errors.Join(errs...)
}

// leasesPerRead bounds the work under one hold of the ledger's lock.
const leasesPerRead = 4096

// openLeases returns the suspects' open leases. It goes through those that are open now, so the
// hosts' past costs nothing.
func (e *Enforcer) openLeases(ctx context.Context, suspects []suspect) (open map[ledger.HostID][]ledger.Lease, err error) {
	open = map[ledger.HostID][]ledger.Lease{}
	for _, s := range suspects {
		open[s.id] = []ledger.Lease{}
	}
	for id, more := ledger.LeaseID(0), true; more && err == nil; {
		err = e.d.Node.Read(ctx, func(l *ledger.Ledger) error {
			for range leasesPerRead {
				id, more = l.NextOpenLease(id)
				if !more {
					break
				}
				if at, _ := l.Place(id); open[at.Host] != nil {
					lease, _ := l.Lease(id)
					open[at.Host] = append(open[at.Host], lease)
				}
			}
			return nil
		})
	}
	return open, err
}

// lost closes those leases of a silent host that Nomad has given up too.
func (e *Enforcer) lost(ctx context.Context, s suspect, open []ledger.Lease) error {
	for i := range open {
		if err := e.lostLease(ctx, s, open[i].ID, open[i].Alloc); err != nil {
			return err
		}
	}
	return nil
}

// lostLease closes a lease of a silent host where Nomad no longer has its allocation
// run. Whether the host failed its customer is known only while Nomad tells what
// became of the allocation; one that it has forgotten may have ended in any way, so
// nobody is fined for it. Nomad remembers for hours: a host that comes back by then
// is paid for what it did.
func (e *Enforcer) lostLease(ctx context.Context, s suspect, id ledger.LeaseID, alloc string) error {
	gone, err := e.d.Nomad.Lost(ctx, alloc)
	attrs := []slog.Attr{slog.String("host", s.name), slog.Uint64("lease", uint64(id)), slog.String("allocation", alloc)}
	switch {
	case errors.Is(err, nomad.ErrNoAllocation):
		e.once(ctx, slog.LevelWarn, "a host is silent, and Nomad has forgotten its allocation: the lease is closed", attrs...)
		return e.closeLease(ctx, id, ledger.CloseOperator)
	case err != nil:
		return fmt.Errorf("host %s: %w", s.name, err)
	case !gone:
		e.once(ctx, slog.LevelInfo, "a host is silent, but Nomad has not given it up", attrs...)
		return nil
	case !s.alone:
		// Its work may go on behind a broken network, and is paid if it comes back.
		e.once(ctx, slog.LevelWarn, "a host fell silent together with many others: its lease waits until Nomad has forgotten the allocation", attrs...)
		return nil
	case e.cfg.Mode == On:
		e.once(ctx, slog.LevelWarn, "a host is lost: its lease is closed", attrs...)
		return e.closeLease(ctx, id, ledger.CloseHostLost)
	case e.cfg.Mode == Simulate:
		if err := e.simulateLost(ctx, id, attrs); err != nil {
			return err
		}
	}
	e.once(ctx, slog.LevelWarn, "a host is lost: its lease is closed, and nobody is fined", attrs...)
	return e.closeLease(ctx, id, ledger.CloseOperator)
}

// closeLease ends a lease. CloseHostLost is evidence against its supplier for weeks,
// also for a cluster that begins to fine later; CloseOperator is the platform's own
// doing and never is.
func (e *Enforcer) closeLease(ctx context.Context, id ledger.LeaseID, reason ledger.CloseReason) error {
	key := fmt.Sprintf("enforce/lost/%d", id)
	if reason != ledger.CloseHostLost {
		key = fmt.Sprintf("enforce/close/%d", id)
	}
	res, err := e.d.Node.Submit(ctx, ledger.Envelope{Key: key, Command: &ledger.CloseLease{Lease: id, Reason: reason}})
	if err != nil {
		return err
	}
	if res.Code == ledger.CodeClosed {
		return nil // it ended meanwhile
	}
	return res.Err()
}
