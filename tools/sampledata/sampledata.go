// Package sampledata gives a settlement server five weeks of invented history, for tests and
// screenshots. A real node runs the commands under a clock that was set back.
package sampledata

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/wire"
)

// HostileJob is the name of a job of customer orbit. It would do harm if a page, an address or a
// spreadsheet took it for anything but text.
const HostileJob = `=1+1,"</title><img/src=x/onerror=alert(1)>&csv=excel#../a-very-long-name-without-any-place-to-break-a-line`

const (
	unit = 1_000_000_000 // a dollar or a JOULE
	cent = unit / 100

	usualDays = 35
)

// Host is one of the history's hosts.
type Host struct {
	Name, Supplier string
	cents          ledger.NUSD // for a task's hour
}

// Hosts are all of the class crowd. The last one has a fine that can still be appealed.
var Hosts = []Host{{"rack-1", "west-dc", 62}, {"desk-1", "home-lab", 36}, {"desk-2", "home-lab", 41}}

// jobs run once a day, for at most so many hours.
var jobs = []struct {
	customer, name string
	host, hours    int
}{{"acme", "chat", 0, 22}, {"acme", "encode", 1, 20}, {"acme", "train", 2, 14}, {"acme", "nightly", 2, 3}, {"orbit", "render", 1, 16}, {"orbit", HostileJob, 2, 2}}

// Write fills the data directory of a lone server of this name. keys has a key for each of Hosts.
func Write(ctx context.Context, dataDir, server string, keys []ed25519.PrivateKey) error {
	return WriteDays(ctx, usualDays, dataDir, server, keys)
}

// WriteDays is Write for a history of another length.
func WriteDays(ctx context.Context, days int, dataDir, server string, keys []ed25519.PrivateKey) error {
	w := &writer{ctx: ctx, keys: keys}
	return w.write(days, dataDir, server)
}

// WriteWithGPUs is Write for hosts that charge for GPUs alone. Each task has one.
func WriteWithGPUs(ctx context.Context, dataDir, server string, keys []ed25519.PrivateKey) error {
	w := &writer{ctx: ctx, keys: keys, gpus: 1}
	return w.write(usualDays, dataDir, server)
}

func (w *writer) write(days int, dataDir, server string) error {
	w.random = rand.New(rand.NewPCG(1, 1))
	today := time.Now().UTC().Truncate(24 * time.Hour)
	w.setClock(today.AddDate(0, 0, -days))
	raft := raftstore.Default()
	raft.ID, raft.BindAddr, raft.Bootstrap, raft.Fatal = server, "127.0.0.1:0", []raftstore.Peer{{ID: server}}, func(error) {} // the next command fails too
	w.node, w.err = node.Open(node.Config{Raft: raft, DataDir: dataDir, TrustClock: true, WallClock: func() time.Time { return time.UnixMilli(w.clock.Load()) }},
		slog.New(slog.DiscardHandler))
	if w.err != nil {
		return w.err
	}
	w.err = w.node.WaitLeader(w.ctx)
	w.openForBusiness()
	for day := range days {
		w.runDay(today.AddDate(0, 0, day-days), 0.55+0.45*float64(day)/float64(days))
		if day == days/2 {
			w.movePayments()
		}
	}
	w.loseHost()
	// Today's runs end before now, or the ledger's time would be ahead of the server's clock.
	if share := time.Since(today.Add(10*time.Minute)).Hours() / 24; share > 0 {
		w.runDay(today, share)
	}
	return errors.Join(w.err, w.node.Close())
}

type writer struct {
	ctx      context.Context
	node     *node.Node
	keys     []ed25519.PrivateKey
	gpus     uint32 // of each task
	random   *rand.Rand
	clock    atomic.Int64 // Unix ms
	commands int
	err      error // the first; nothing is submitted after it
}

func (w *writer) setClock(t time.Time) { w.clock.Store(t.UnixMilli()) }

// submit runs commands, and returns the id that the last one made.
func (w *writer) submit(commands ...ledger.Command) (id uint64) {
	for _, c := range commands {
		if w.err != nil {
			return 0
		}
		w.commands++
		env := ledger.Envelope{Key: fmt.Sprint("sample-", w.commands), Command: c}
		if _, keyless := c.(*ledger.UsageBatch); keyless {
			env.Key = ""
		}
		res, err := w.node.Submit(w.ctx, env)
		if err = errors.Join(err, res.Err()); err != nil {
			w.err = fmt.Errorf("%T: %w", c, err)
		}
		id = res.ID
	}
	return id
}

func deposit(customer string, dollars int64, ref string) ledger.Command {
	return &ledger.BookOnce{Command: &ledger.Deposit{Customer: customer, Currency: ledger.USD, Amount: dollars * unit, Ref: ref}}
}

func (w *writer) openForBusiness() {
	const dayMs = 24 * 3600 * 1000
	w.submit(&ledger.SetRate{NUSDPerJoule: 5 * cent}, &ledger.Mint{Amount: 1_000_000 * unit, Ref: "genesis"}, &ledger.SetPolicy{FeePPM: 50_000, SliceMs: 60_000},
		&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: 600 * unit, FactorPPM: 1_000_000, UnbondMs: 21 * dayMs}},
		&ledger.SetFineSchedule{FineSchedule: ledger.FineSchedule{AppealMs: 7 * dayMs, RepeatMs: 30 * dayMs, DayCapPPM: 500_000, Rules: []ledger.FineRule{
			{Reason: ledger.FineEquivocation, SharePPM: 500_000, RepeatPPM: 2_000_000}, {Reason: ledger.FineHostLost, SharePPM: 20_000, RepeatPPM: 2_000_000, RemedyMs: 600_000}}}})
	for i, name := range []string{"acme", "orbit"} {
		w.submit(&ledger.CreateCustomer{Name: name, Namespace: name, PayIn: ledger.USD}, deposit(name, 500, fmt.Sprint("wire-", 4101+i)))
	}
	for i, name := range []string{"west-dc", "home-lab"} {
		w.submit(&ledger.CreateSupplier{Name: name}, &ledger.BuyStake{Supplier: name, Paid: 100 * unit, Ref: fmt.Sprint("wire-", 4201+i)})
	}
	for i, h := range Hosts {
		prices := ledger.Prices{Base: h.cents * cent, CPU: h.cents * cent / 10}
		if w.gpus > 0 {
			prices = ledger.Prices{GPU: h.cents * cent}
		}
		w.submit(&ledger.EnrollHost{Name: h.Name, Supplier: h.Supplier, Class: ledger.ClassCrowd, PublicKey: [32]byte(w.keys[i].Public().(ed25519.PublicKey))},
			&ledger.SetOffer{Host: h.Name, Prices: prices, StandbyPercent: 30})
	}
}

func (w *writer) movePayments() {
	id := w.submit(deposit("acme", 400, "card-7733"),
		&ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: "home-lab", Currency: ledger.JOULE, Amount: 1500 * unit, To: "wallet-of-home-lab"})
	w.submit(&ledger.BookOnce{Command: &ledger.ConfirmWithdrawal{Withdrawal: ledger.WithdrawalID(id), Ref: "payout-0917"}})
}

func (w *writer) openLease(customer, job string, host int) ledger.LeaseID {
	return ledger.LeaseID(w.submit(&ledger.OpenLease{Host: Hosts[host].Name, Namespace: customer, Job: job, Group: "main", Task: "main", Invocation: "1",
		Alloc: fmt.Sprintf("%08x-0000-4000-8000-%012x", w.random.Uint32(), w.commands), Resources: ledger.Resources{MilliCores: 2000, MemoryMiB: 512, GPUs: w.gpus}}))
}

// runDay starts every job at midnight, and ends it after at most this share of its hours.
func (w *writer) runDay(midnight time.Time, share float64) {
	type run struct {
		lease ledger.LeaseID
		host  int
		ms    uint64
	}
	var runs []run
	w.setClock(midnight)
	for _, j := range jobs {
		runs = append(runs, run{w.openLease(j.customer, j.name, j.host), j.host, uint64(float64(j.hours) * share * (0.55 + 0.45*w.random.Float64()) * 3_600_000)})
	}
	slices.SortFunc(runs, func(a, b run) int { return int(a.ms) - int(b.ms) })
	for _, r := range runs {
		w.setClock(midnight.Add(time.Minute + time.Duration(r.ms)*time.Millisecond))
		record := ledger.Record{Lease: r.lease, Seq: 1, Epoch: 1, Known: ledger.KnownAll, Final: true, Active: ledger.Totals{WallMs: r.ms, CPUMs: r.ms * 3 / 4}}
		record.Active.GPUMs = r.ms * uint64(w.gpus)
		record.Hash = wire.HashRecord(wire.AppendRecord(nil, &record))
		b := &ledger.UsageBatch{Host: ledger.HostID(r.host + 1), Boot: [16]byte{1}, Records: []ledger.Record{record}}
		b.Signature = [64]byte(ed25519.Sign(w.keys[r.host], wire.BatchSigningBytes(wire.AppendBatch(nil, b.Host, b.Boot, b.Records))))
		w.submit(b)
	}
}

func (w *writer) loseHost() {
	fine := ledger.FineCase{Lease: w.openLease("acme", "train", len(Hosts)-1), Reason: ledger.FineHostLost}
	w.submit(&ledger.CloseLease{Lease: fine.Lease, Reason: ledger.CloseHostLost})
	w.err = errors.Join(w.err, w.node.ReadHere(func(l *ledger.Ledger) {
		offence, _ := l.Offence(fine.Lease, fine.Reason)
		fine.Evidence = []ledger.Evidence{offence.Evidence}
	}))
	w.submit(&ledger.IssueFine{FineCase: fine})
}
