package sim

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/raftstore"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/report"
	api "github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/wire"
)

const (
	yearsHosts = 10
	ratesADay  = 144
	// leasesAtOnce run together, in one of the day's waves.
	leasesAtOnce = 250
	// viaAPI is the share of leases that hosts open through the API. The others go straight into the log.
	viaAPI = 200
)

// tenants are the customers. The last one pays in JOULE.
var tenants = []string{"acme", "bolt", "cora"}

// years is one real server whose ledger's clock runs through months of short leases.
type years struct {
	t      *testing.T
	dir    string
	node   *node.Node
	api    *api.Server
	web    *httptest.Server
	hosts  []*sessionHost
	began  time.Time
	clock  atomic.Int64 // Unix ms
	keys   atomic.Int64
	random *rand.Rand
	opened int
	tasks  sync.Map // allocation → *nomad.Task, while its host asks for a lease

	apiConfig api.Config
}

// sessionHost is a host with a session.
type sessionHost struct {
	id      ledger.HostID
	name    string
	key     ed25519.PrivateKey
	client  joulev1connect.HostServiceClient
	session *connect.BidiStreamForClientSimple[joulev1.SessionUp, joulev1.SessionDown]
	batches uint64
}

func startYears(t *testing.T, withReports bool) *years {
	y := &years{t: t, dir: t.TempDir(), began: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), random: rand.New(rand.NewPCG(1, 1))}
	y.clock.Store(y.began.UnixMilli())
	y.openNode()
	cfg, log := api.Default(), slog.New(slog.DiscardHandler)
	if withReports {
		cfg.Reports = report.New(filepath.Join(y.dir, "reports.db"), y.node.Journal(), log)
	}
	y.apiConfig = cfg
	y.api = api.New(cfg, y.node, y.node.Journal(), y, log)
	y.web = httptest.NewUnstartedServer(y.api.Handler())
	y.web.EnableHTTP2 = true
	y.web.StartTLS()
	t.Cleanup(func() {
		y.stopServing()
		if withReports {
			y.must(cfg.Reports.Close())
		}
		if y.node != nil {
			y.must(y.node.Close())
		}
	})
	y.setUp()
	return y
}

func (y *years) openNode() {
	raft := raftstore.Default()
	raft.ID, raft.BindAddr, raft.Bootstrap = "s1", "127.0.0.1:0", []raftstore.Peer{{ID: "s1"}}
	raft.HeartbeatTimeout, raft.ElectionTimeout, raft.LeaderLeaseTimeout = time.Second, time.Second, time.Second
	raft.Fatal = func(error) {} // the next command fails too
	raft.SnapshotInterval = time.Hour
	cfg := node.Config{Raft: raft, DataDir: y.dir, TrustClock: true, VerifyAfter: -1, JournalFS: unsyncedFS{journal.OS},
		StateHashInterval: 70 * day, // of the ledger's time, which races
		WallClock:         func() time.Time { return time.UnixMilli(y.clock.Load()) }}
	var err error
	y.node, err = node.Open(cfg, slog.New(slog.DiscardHandler))
	y.must(err)
	y.must(y.node.WaitLeader(y.t.Context()))
}

// stopServing lets go of everything that refers to the node.
func (y *years) stopServing() {
	if y.web != nil {
		y.api.Close()
		y.web.Close()
	}
	y.api, y.web, y.hosts = nil, nil, nil
}

func (y *years) must(errs ...error) {
	y.t.Helper()
	if err := errors.Join(errs...); err != nil {
		y.t.Fatal(err)
	}
}

func (y *years) read(fn func(*ledger.Ledger)) { y.must(y.node.ReadHere(fn)) }

// submit runs commands in any order.
func (y *years) submit(commands ...ledger.Command) []ledger.Result {
	y.t.Helper()
	results, errs := make([]ledger.Result, len(commands)), make([]error, len(commands))
	var running sync.WaitGroup
	for i, cmd := range commands {
		running.Go(func() {
			env := ledger.Envelope{Command: cmd}
			if ledgertest.Keyed(cmd) {
				env.Key = fmt.Sprint(y.keys.Add(1))
			}
			res, err := y.node.Submit(y.t.Context(), env)
			results[i], errs[i] = res, errors.Join(err, res.Err())
		})
	}
	running.Wait()
	y.must(errs...)
	return results
}

// Task stands in for Nomad.
func (y *years) Task(_ context.Context, alloc, _ string) (*nomad.Task, error) {
	task, ok := y.tasks.Load(alloc)
	if !ok {
		return nil, nomad.ErrNoAllocation
	}
	return task.(*nomad.Task), nil
}

func (y *years) setUp() {
	grant := func(name string, role ledger.Role, subject string) ledger.Command {
		return &ledger.GrantAccess{Name: name, Role: role, Subject: subject, Credentials: ledger.Credentials{TokenHash: sha256.Sum256([]byte(name))}}
	}
	y.submit(&ledger.SetRate{NUSDPerJoule: 50_000_001}, &ledger.SetPolicy{FeePPM: 50_000, SliceMs: 60_000}, &ledger.CreateSupplier{Name: "lab"},
		&ledger.SetRateGuard{RateGuard: ledger.RateGuard{WindowMs: 1}}, &ledger.Mint{Amount: 100_000_000 * dollar, Ref: "first"},
		grant("operator", ledger.RoleOperator, ""))
	y.submit(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 1_000_000 * dollar, Ref: "sold"})
	for i, name := range tenants {
		payIn := ledger.USD
		if i == len(tenants)-1 {
			payIn = ledger.JOULE
		}
		y.submit(&ledger.CreateCustomer{Name: name, Namespace: name, PayIn: payIn})
		y.submit(&ledger.Deposit{Customer: name, Currency: payIn, Amount: 1_000_000 * dollar, Ref: name}, grant(name, ledger.RoleCustomer, name))
	}
	for i := range yearsHosts {
		public, key, err := ed25519.GenerateKey(nil)
		y.must(err)
		h := &sessionHost{id: ledger.HostID(i + 1), name: fmt.Sprint("h", i+1), key: key, client: joulev1connect.NewHostServiceClient(y.web.Client(), y.web.URL)}
		y.submit(&ledger.EnrollHost{Name: h.name, Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte(public)})
		y.submit(&ledger.SetOffer{Host: h.name, StandbyPercent: 20, Prices: ledger.Prices{Base: dollar / 100, CPU: dollar / 50, Memory: dollar / 300}})
		y.hosts = append(y.hosts, h)
	}
}

// connect opens a host's session.
func (y *years) connect(h *sessionHost) {
	var err error
	h.session, err = h.client.Session(y.t.Context())
	y.must(err)
	id := h.key[32:48]
	y.must(h.session.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_Hello{Hello: &joulev1.Hello{Host: h.name, Class: "crowd", Incarnation: id, BootId: id}}}))
	down, err := h.session.Receive()
	y.must(err)
	signature := ed25519.Sign(h.key, wire.SessionSigningBytes(down.GetChallenge().GetNonce(), h.name, id))
	y.must(h.session.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_Proof{Proof: &joulev1.Proof{Signature: signature}}}))
	_, err = h.session.Receive()
	y.must(err)
}

// report sends a signed batch in the host's session, and returns what became of its records.
func (h *sessionHost) report(records []ledger.Record) ([]joulev1.RecordStatus, error) {
	h.batches++
	batch := wire.AppendBatch(nil, h.id, [16]byte(h.key[32:48]), records)
	up := &joulev1.UsageBatch{Number: h.batches, Batch: batch, Signature: ed25519.Sign(h.key, wire.BatchSigningBytes(batch))}
	if err := h.session.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_UsageBatch{UsageBatch: up}}); err != nil {
		return nil, err
	}
	for {
		down, err := h.session.Receive()
		if ack := down.GetBatchAck(); ack != nil || err != nil {
			return ack.GetStatuses(), err
		}
	}
}

// runDay runs a day's leases, in waves, and lets the ledger forget.
func (y *years) runDay(number, leases int) {
	start := y.began.Add(time.Duration(number) * day)
	y.clock.Store(start.UnixMilli())
	for _, h := range y.hosts {
		y.connect(h)
	}
	rates := make([]ledger.Command, ratesADay)
	for i := range rates {
		rates[i] = &ledger.ProposeRate{NUSDPerJoule: ledger.NUSD(49_900_000 + y.random.IntN(200_000))}
	}
	y.submit(rates...)
	y.submit(&ledger.BookOnce{Command: &ledger.Deposit{Customer: tenants[0], Currency: ledger.USD, Amount: dollar, Ref: fmt.Sprint("day ", number)}})
	y.runWave(leases%leasesAtOnce, true)
	for range leases / leasesAtOnce {
		y.runWave(leasesAtOnce, false)
	}
	for _, h := range y.hosts {
		y.must(h.session.CloseRequest(), h.session.CloseResponse())
	}
	y.clock.Store(start.Add(day - time.Hour).UnixMilli())
	for due := true; due; { // the server's own ticks follow the real time
		y.submit(&ledger.Forget{})
		y.read(func(l *ledger.Ledger) {
			at, _ := l.ForgetDue()
			due = at <= l.Now()
		})
	}
}

// nextLease makes up a lease. Half of them are a job of their own, a tenth are members of a pool,
// and some belong to a job with a budget.
func (y *years) nextLease() *ledger.OpenLease {
	y.opened++
	n := y.opened
	cmd := &ledger.OpenLease{Host: y.hosts[y.random.IntN(yearsHosts)].name, Namespace: tenants[n%len(tenants)], Job: "nightly", Group: "main", Task: "main",
		Alloc: fmt.Sprintf("%08x-0000-4000-8000-%012x", y.random.Uint32(), n), Invocation: "1", Resources: ledger.Resources{MilliCores: 1000, MemoryMiB: 256}}
	switch {
	case n%2 == 1:
		cmd.Job = nomad.LabelledJob("batch", fmt.Sprintf("%08x", n))
	case n%10 == 0:
		cmd.Job, cmd.Slots = "service", 2
	case n%10 == 2:
		cmd.Job, cmd.Budget = "capped", 100_000*dollar
	}
	return cmd
}

func (y *years) openThroughAPI(cmd *ledger.OpenLease, h *sessionHost) ledger.Result {
	y.tasks.Store(cmd.Alloc, &nomad.Task{Namespace: cmd.Namespace, Job: cmd.Job, Group: cmd.Group, Name: cmd.Task, Host: h.name,
		MilliCores: cmd.Resources.MilliCores, MemoryMiB: cmd.Resources.MemoryMiB})
	defer y.tasks.Delete(cmd.Alloc)
	auth := &joulev1.HostAuth{Host: h.name, UnixMs: time.Now().UnixMilli()}
	auth.Signature = ed25519.Sign(h.key, wire.HostRequestSigningBytes("OpenLease", h.name, auth.UnixMs, wire.OpenLeaseBody(cmd.Alloc, cmd.Task, cmd.Invocation)))
	out, err := h.client.OpenLease(y.t.Context(), &joulev1.OpenLeaseRequest{Auth: auth, AllocId: cmd.Alloc, Task: cmd.Task, Invocation: cmd.Invocation})
	y.must(err)
	return ledger.Result{Lease: &ledger.LeaseGrant{Lease: ledger.LeaseID(out.LeaseId), Epoch: out.Epoch}}
}

// runWave opens some leases, and ends them half a minute later. One in a hundred loses its host.
func (y *years) runWave(leases int, firstViaAPI bool) {
	var direct, lost []ledger.Command
	var opened []*ledger.OpenLease
	var grants []ledger.Result
	hostOf := func(cmd *ledger.OpenLease) int {
		return slices.IndexFunc(y.hosts, func(h *sessionHost) bool { return h.name == cmd.Host })
	}
	for i := range leases {
		cmd := y.nextLease()
		if y.opened%viaAPI == 1 || firstViaAPI && i == 0 && cmd.Slots == 0 && cmd.Budget == 0 {
			opened, grants = append(opened, cmd), append(grants, y.openThroughAPI(cmd, y.hosts[hostOf(cmd)]))
		} else {
			direct = append(direct, cmd)
		}
	}
	for i, grant := range y.submit(direct...) {
		opened, grants = append(opened, direct[i].(*ledger.OpenLease)), append(grants, grant)
	}
	y.clock.Add(30_000)
	var records [yearsHosts][]ledger.Record
	for i, cmd := range opened {
		grant, ms := grants[i].Lease, 1+y.random.Uint64N(30_000)
		if grant.Lease%100 == 7 {
			lost = append(lost, &ledger.CloseLease{Lease: grant.Lease, Reason: ledger.CloseHostLost})
			continue
		}
		r := ledger.Record{Lease: grant.Lease, Seq: 1, Epoch: grant.Epoch, Known: ledger.KnownAll, Final: true, Compact: true,
			Active: ledger.Totals{WallMs: ms, CPUMs: y.random.Uint64N(ms), MemoryMiBMs: 256 * ms}}
		if grant.Epoch == 0 {
			r.Active, r.Standby = ledger.Totals{}, r.Active
		}
		records[hostOf(cmd)] = append(records[hostOf(cmd)], r)
	}
	var reporting sync.WaitGroup
	for i, h := range y.hosts {
		if len(records[i]) == 0 {
			continue
		}
		reporting.Go(func() {
			statuses, err := h.report(records[i])
			if !slices.Equal(statuses, slices.Repeat([]joulev1.RecordStatus{joulev1.RecordStatus_RECORD_STATUS_ACCEPTED}, len(records[i]))) {
				y.t.Errorf("host %s: got %v, %v", h.name, statuses, err)
			}
		})
	}
	y.submit(lost...)
	reporting.Wait()
}

// remembering is the server's node with another ledger, which never forgot.
type remembering struct {
	*node.Node
	ledger *ledger.Ledger
}

func (r remembering) Read(_ context.Context, fn func(*ledger.Ledger) error) error {
	return fn(r.ledger)
}

func (r remembering) ReadHere(fn func(*ledger.Ledger)) error {
	fn(r.ledger)
	return nil
}

// neverForgetting returns a server whose ledger has applied all commands but those that forget.
func (y *years) neverForgetting() *api.Server {
	l := ledger.New()
	for b, err := range y.node.Journal().Blocks(1) {
		y.must(err)
		for i := range b.Envelopes {
			if kind := b.Envelopes[i].Command.Kind(); kind == ledger.KindForget || kind == ledger.KindRecallLease {
				continue
			}
			if res := l.Apply(b.Time, &b.Envelopes[i]); res.Code != b.Results[i].Code || res.ID != b.Results[i].ID {
				y.t.Fatalf("block %d: without forgetting, got %+v, want %+v", b.Seq, res, b.Results[i])
			}
		}
		l.TakeEntries()
	}
	return api.New(y.apiConfig, remembering{y.node, l}, y.node.Journal(), y, slog.New(slog.DiscardHandler))
}
