package session

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/standby"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/reload"
	"github.com/joulecloud/joule/settlement/wire"
)

// Host is what the sessions speak for. Its methods are called from several
// goroutines and must return quickly.
type Host interface {
	// Leases are those whose tasks run.
	Leases() []wire.LeaseID
	// Callers are the leases whose tasks use private names, in order.
	Callers() []uint64
	// Pending returns up to limit records not acknowledged, each lease's in
	// order.
	Pending(limit int) ([]wire.Record, error)
	// Settled takes final outcomes: those records need not be kept.
	Settled([]Outcome) error
	// Stop is the settlement cluster's command to stop a lease's task.
	Stop(wire.LeaseID, joulev1.StopReason)
	// CheckpointEvery is a server's wish of how often the meters are read.
	CheckpointEvery(time.Duration)
	// Standing is a server's word on how the host stands with settlement.
	Standing(Standing)
	// Gateways are all those that a server knows, by its URL: the host has a service.
	Gateways(server string, gateways []hostapi.Gateway)
	Members
}

// Members are the host's leases that are of a pool. A session is named by a number that
// no other session of this process has.
type Members interface {
	// Beat is asked before each heartbeat what it says of them, and how long a term it
	// asks for. It is sent after that moment, in ns of CLOCK_BOOTTIME.
	Beat(session, number uint64, at int64) (members []standby.Member, term time.Duration)
	// Acknowledged is a server's answer to a heartbeat that had members.
	Acknowledged(standby.Ack)
	// ApplyPlaces is what a server says of them out of turn.
	ApplyPlaces([]standby.Place)
	// Ended says that a session is over.
	Ended(session uint64)
}

// Standing is how a host stands with settlement. Every server says it with every
// heartbeat.
type Standing struct {
	Offer    *wire.Prices // of its next leases; nil: none yet
	Supplier string       // whose host it is; "": a server from before that was told
	Refused  string       // why it gets no new lease, in plain words; "": it does
	Compact  bool         // the servers can read compact records
	Bucket   string       // the host and port of the bucket for volumes; "": none, or a server of release 0.6

	ExtraOffer [dimension.Extras]int64 // the prices of the extra dimensions, in nUSD
}

// Outcome is what became of one record. It is final.
type Outcome struct {
	Lease  wire.LeaseID
	Seq    uint64
	Status joulev1.RecordStatus
	Wait   time.Duration // after this record, in which the lease needs no other
	// Provisional is the time after this record in which provisional records are enough.
	Provisional time.Duration
}

// Status is the state of the session to one server.
type Status struct {
	URL       string
	Connected bool
	Err       error // of the last attempt; nil while connected
}

// Grant is a lease as the settlement cluster opened it.
type Grant struct {
	Lease     wire.LeaseID   `json:"lease"`
	Epoch     uint32         `json:"epoch"`
	HostID    wire.HostID    `json:"host_id"`
	Prices    wire.Prices    `json:"prices"`
	Hold      int64          `json:"hold"` // nUSD, or nJ for customers who pay in JOULE
	Resources wire.Resources `json:"resources"`
	Notes     []string       `json:"-"`                 // for the customer, in plain words
	Rollout   *Rollout       `json:"rollout,omitempty"` // nil: of no pool, or from a server that says none

	// Metered names the extra dimensions that the lease has a price for. The host reports no
	// others, so it never sends a server a dimension that the server doesn't know.
	Metered []string `json:"metered,omitempty"`

	Cap *Cap `json:"cap,omitempty"` // nil: all usage is paid
}

// Cap is what a lease's price cap leaves for CPU time and the extra dimensions.
type Cap struct {
	NUSDPerHour int64            `json:"nusd_per_hour"`
	Prices      dimension.Prices `json:"prices"`
	// StandbyNUSDPerHour replaces NUSDPerHour on standby, unless it is nil.
	StandbyNUSDPerHour *int64 `json:"standby_nusd_per_hour,omitempty"`
}

// Sessions are a host's sessions to all its servers. All methods are safe for
// concurrent use.
type Sessions struct {
	cfg       Config
	host      Host
	log       *slog.Logger
	transport *reload.Transport
	roster    *client.Roster

	taskTransport *reload.Transport          // see taskService
	tls           *reload.Value[*tls.Config] // for frames

	mu      sync.Mutex
	servers []*server // see list

	// sending is held by the one session that has a batch under way.
	sending chan struct{}

	last    atomic.Uint64 // session's number
	members atomic.Bool   // the host has some

	provisional atomic.Pointer[[]wire.Record] // the latest
}

type server struct {
	url    string
	client joulev1connect.HostServiceClient
	wake   chan struct{}
	beat   chan struct{}
	ticket tls.ClientSessionCache // to resume the last TLS session

	provisional chan struct{} // there are new provisional records

	mu     sync.Mutex
	status Status
	clock  serverClock
	say    say
}

// say is whether a server has one in pools.
type say int

const (
	saysNothing say = iota // it hasn't been heard yet
	hasNone
	hasOne
)

// New returns the sessions of cfg, none of which is open before Run.
func New(cfg Config, host Host, log *slog.Logger) (*Sessions, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	transport, err := reload.NewTransport(func() (*http.Transport, error) { return newTransport(cfg.CAFile, min(cfg.Silence, pingedWithin)) }, cfg.CAFile)
	if err != nil {
		return nil, err
	}
	s := &Sessions{cfg: cfg, host: host, log: log, transport: transport, sending: make(chan struct{}, 1)}
	if s.taskTransport, err = reload.NewTransport(func() (*http.Transport, error) { return newTransport(cfg.CAFile, time.Minute) }, cfg.CAFile); err != nil {
		return nil, err
	}
	if s.tls, err = reload.New(func() (*tls.Config, error) { return newTLS(cfg.CAFile) }, cfg.CAFile); err != nil {
		return nil, err
	}
	s.roster = client.NewRoster(cfg.Servers, s.loadLearned())
	for _, u := range cfg.Servers {
		s.add(u)
	}
	return s, nil
}

// Run keeps the sessions until ctx ends. It returns when all of them are
// closed.
func (s *Sessions) Run(ctx context.Context) {
	defer s.taskTransport.CloseIdleConnections()
	var wg sync.WaitGroup
	for _, srv := range s.list() {
		wg.Go(func() { s.keep(ctx, srv) })
	}
	s.roster.Run(ctx, s.keepLearned, s.saveLearned)
	wg.Wait()
	s.transport.CloseIdleConnections()
}

// Wake says that there are new records to send. It doesn't block.
func (s *Sessions) Wake() {
	for _, srv := range s.list() {
		nudge(srv.wake)
	}
}

// Beat has each session send a heartbeat at once: the members have changed. It doesn't
// block.
func (s *Sessions) Beat() {
	for _, srv := range s.list() {
		nudge(srv.beat)
	}
}

func nudge(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// WithoutPools says that the servers that were heard have no say in pools, as those before
// pools haven't. Nobody acknowledges an epoch then.
func (s *Sessions) WithoutPools() bool {
	heard := false
	for _, srv := range s.list() {
		srv.mu.Lock()
		say := srv.say
		srv.mu.Unlock()
		if say == hasOne {
			return false
		}
		heard = heard || say == hasNone
	}
	return heard
}

// Status returns the state of each session, in the order of the
// configuration, and then those to servers that the host has learned of.
func (s *Sessions) Status() []Status {
	servers := s.list()
	out := make([]Status, len(servers))
	for i, srv := range servers {
		srv.mu.Lock()
		out[i] = srv.status
		srv.mu.Unlock()
	}
	return out
}

// keep makes one session after the other until ctx ends.
func (s *Sessions) keep(ctx context.Context, srv *server) {
	log := s.log.With("server", srv.url)
	pause := s.cfg.BackoffMin
	said := ""
	for ctx.Err() == nil {
		worked, err := s.session(ctx, srv, func() {
			log.Info("session open")
			said = ""
		})
		if ctx.Err() != nil {
			break
		}
		srv.set(false, err)
		s.roster.Lost(srv.url)
		limit := s.cfg.BackoffMax
		switch {
		case worked:
			pause = s.cfg.BackoffMin
		case isDuplicateHost(err):
			limit *= duplicateBackoffFactor
		case s.members.Load() && isDialError(err):
			limit = s.cfg.BackoffMembers
		}
		// Say each failure once, not at every try.
		if err.Error() != said {
			log.Warn("session lost or not made, will try again", "error", err)
			said = err.Error()
		}
		pause = min(pause, limit)
		if !machine.Sleep(ctx, jitter(pause)) {
			break
		}
		pause = min(2*pause, limit)
	}
	srv.set(false, errors.New("closed"))
}

func (srv *server) set(connected bool, err error) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	srv.status = Status{URL: srv.url, Connected: connected, Err: err}
}

// tells notes what a server's answer says of its clock.
func (srv *server) tells(c serverClock) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	srv.clock = c
}

func (srv *server) connected() bool {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	return srv.status.Connected
}

// jitter returns a random time from half of d to d, so that hosts which lost
// the same server don't come back in step.
func jitter(d time.Duration) time.Duration { return d/2 + rand.N(d/2+1) }

// auth signs a unary request.
func (s *Sessions) auth(method, body string) *joulev1.HostAuth {
	ms := s.cfg.Now().UnixMilli()
	return &joulev1.HostAuth{
		Host:      s.cfg.Host,
		UnixMs:    ms,
		Signature: ed25519.Sign(s.cfg.Key, wire.HostRequestSigningBytes(method, s.cfg.Host, ms, body)),
	}
}

// OpenLease opens a lease for one invocation of a Nomad task, trying each
// server until one answers or ctx ends. The error is a *RefusedError or an
// *UnavailableError. It is idempotent.
func (s *Sessions) OpenLease(ctx context.Context, allocID, task, invocation string) (*Grant, error) {
	var grant *Grant
	err := s.each(ctx, func(ctx context.Context, srv *server) error {
		resp, err := srv.client.OpenLease(ctx, &joulev1.OpenLeaseRequest{
			Auth:       s.auth("OpenLease", wire.OpenLeaseBody(allocID, task, invocation)),
			AllocId:    allocID,
			Task:       task,
			Invocation: invocation,
		})
		if err != nil {
			return classify(srv.url, err)
		}
		if resp.GetLeaseId() == 0 {
			return &attemptError{srv.url, true, errors.New("answered with a lease that has no id")}
		}
		p, r := resp.GetPrices(), resp.GetResources()
		grant = &Grant{
			Lease:  wire.LeaseID(resp.GetLeaseId()),
			Epoch:  resp.GetEpoch(),
			HostID: wire.HostID(resp.GetHostId()),
			Hold:   resp.GetHold(),
			Resources: wire.Resources{
				MilliCores: r.GetMilliCores(), MemoryMiB: r.GetMemoryMib(), GPUs: r.GetGpus(),
			},
			Notes: resp.GetNotes(), Rollout: rollout(resp.GetRollout()),
		}
		grant.Prices = wire.PricesOf(p.Vector())
		if resp.AllowanceNusdPerHour != nil {
			grant.Cap = &Cap{NUSDPerHour: resp.GetAllowanceNusdPerHour(), Prices: p.Vector(), StandbyNUSDPerHour: resp.StandbyAllowanceNusdPerHour}
		}
		for i, nusd := range p.Vector() {
			if i >= dimension.Core && nusd != 0 {
				grant.Metered = append(grant.Metered, dimension.Table[i].Name)
			}
		}
		return nil
	})
	return grant, err
}

// CloseLease ends a lease whose task never ran. Errors as those of OpenLease.
// It is idempotent.
func (s *Sessions) CloseLease(ctx context.Context, lease wire.LeaseID) error {
	return s.closeLease(ctx, wire.CloseLeaseBody(uint64(lease)), &joulev1.HostCloseLeaseRequest{LeaseId: uint64(lease)})
}

// CloseLeaseFor is CloseLease where the answer to OpenLease was lost. Refused as
// not found, it says that no lease was opened.
func (s *Sessions) CloseLeaseFor(ctx context.Context, allocID, task, invocation string) error {
	return s.closeLease(ctx, wire.OpenLeaseBody(allocID, task, invocation),
		&joulev1.HostCloseLeaseRequest{AllocId: allocID, Task: task, Invocation: invocation})
}

func (s *Sessions) closeLease(ctx context.Context, body string, req *joulev1.HostCloseLeaseRequest) error {
	return s.each(ctx, func(ctx context.Context, srv *server) error {
		req.Auth = s.auth("CloseLease", body)
		_, err := srv.client.CloseLease(ctx, req)
		if err != nil {
			return classify(srv.url, err)
		}
		return nil
	})
}

// each calls one server after the other, those with a session first, round
// after round, until one answers or refuses or ctx ends.
func (s *Sessions) each(ctx context.Context, call func(context.Context, *server) error) error {
	last := map[string]error{}
	maybeDone := false
	pause := s.cfg.BackoffMin
	for {
		for _, wantConnected := range []bool{true, false} {
			for _, srv := range s.list() {
				if srv.connected() != wantConnected || ctx.Err() != nil {
					continue
				}
				err := s.attempt(ctx, srv, call)
				var attempt *attemptError
				if !errors.As(err, &attempt) {
					var refused *RefusedError
					if errors.As(err, &refused) {
						refused.MaybeDone = maybeDone
					}
					return err
				}
				maybeDone = maybeDone || attempt.maybeDone
				last[srv.url] = err
			}
		}
		if !machine.Sleep(ctx, jitter(pause)) {
			break
		}
		pause = min(2*pause, s.cfg.BackoffMax)
	}
	var errs []string
	for _, srv := range s.list() {
		if err := last[srv.url]; err != nil {
			errs = append(errs, err.Error())
		} else {
			errs = append(errs, fmt.Sprintf("%s: not tried: %v", srv.url, context.Cause(ctx)))
		}
	}
	if len(errs) == 0 {
		errs = append(errs, context.Cause(ctx).Error())
	}
	return &UnavailableError{MaybeDone: maybeDone, Err: errors.New(strings.Join(errs, "; "))}
}

func (s *Sessions) attempt(ctx context.Context, srv *server, call func(context.Context, *server) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, s.cfg.Attempt, fmt.Errorf("no answer within %v", s.cfg.Attempt))
	defer cancel()
	return call(ctx, srv)
}
