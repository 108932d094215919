package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
)

const (
	parties      = 20 // customers, and suppliers
	hosts        = 500
	leasesPerJob = 10
	runFor       = 10 * time.Second
	usd          = 1_000_000_000
)

// owner gives the first party 40% of the jobs or hosts.
func owner(n int) int {
	if n%5 < 2 {
		return 0
	}
	return 1 + n%(parties-1)
}

// history submits commands to a node whose clock it sets.
type history struct {
	node    *node.Node
	clock   atomic.Int64 // Unix ms
	keys    atomic.Int64
	random  *rand.Rand
	hostIDs []uint64
	err     error // nothing is submitted after it
}

// writeHistory fills a data directory up to today, whose leases stay open.
func writeHistory(ctx context.Context, dir, token string, days, jobs int) (err error) {
	h, now := &history{random: rand.New(rand.NewPCG(1, 1))}, time.Now().UTC().Add(-2*runFor)
	h.clock.Store(now.AddDate(0, 0, -days).UnixMilli())
	raft := raftstore.Default()
	raft.ID, raft.BindAddr, raft.Bootstrap = serverName, "127.0.0.1:0", []raftstore.Peer{{ID: serverName}}
	raft.Fatal = func(error) {} // the next command fails too
	cfg := node.Config{Raft: raft, DataDir: dir, TrustClock: true, VerifyAfter: -1, WallClock: func() time.Time { return time.UnixMilli(h.clock.Load()) }}
	if h.node, err = node.Open(cfg, slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	h.err = h.node.WaitLeader(ctx)
	h.setUp(ctx, token)
	for ago := days - 1; ago >= 0 && h.err == nil; ago-- {
		h.clock.Store(now.AddDate(0, 0, -ago).UnixMilli())
		h.runDay(ctx, jobs, ago > 0)
	}
	return errors.Join(h.err, h.node.Store().TakeSnapshot(ctx), h.node.Close())
}

// submit runs commands in any order, and returns the ids that they made.
func (h *history) submit(ctx context.Context, commands ...ledger.Command) (ids []uint64) {
	for part := range slices.Chunk(commands, 2048) {
		made, errs := make([]uint64, len(part)), make([]error, len(part))
		var running sync.WaitGroup
		for i := 0; i < len(part) && h.err == nil; i++ {
			running.Go(func() {
				env := ledger.Envelope{Command: part[i]}
				if !part[i].Kind().OfUsage() {
					env.Key = fmt.Sprint(h.keys.Add(1))
				}
				res, err := h.node.Submit(ctx, env)
				made[i], errs[i] = res.ID, errors.Join(err, res.Err())
			})
		}
		running.Wait()
		ids = append(ids, made...)
		h.err = errors.Join(h.err, errors.Join(errs...))
	}
	return ids
}

func (h *history) setUp(ctx context.Context, token string) {
	first := []ledger.Command{&ledger.SetRate{NUSDPerJoule: usd / 20}, &ledger.Mint{Amount: 1e9 * usd, Ref: "genesis"},
		&ledger.GrantAccess{Name: "bench", Role: ledger.RoleOperator, Credentials: ledger.Credentials{TokenHash: sha256.Sum256([]byte(token))}}}
	for i := range parties {
		name := fmt.Sprint("c", i)
		first = append(first, &ledger.CreateCustomer{Name: name, Namespace: name, PayIn: ledger.USD}, &ledger.CreateSupplier{Name: fmt.Sprint("s", i)})
	}
	var enrolments, offers []ledger.Command
	for i := range hosts {
		name := fmt.Sprint("h", i)
		enrolments = append(enrolments, &ledger.EnrollHost{Name: name, Supplier: fmt.Sprint("s", owner(i)), Class: ledger.ClassCrowd, PublicKey: sha256.Sum256([]byte(name))})
		offers = append(offers, &ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: ledger.NUSD(usd + i*1e6), CPU: usd / 25}})
	}
	h.submit(ctx, first...)
	h.hostIDs = h.submit(ctx, enrolments...)
	h.submit(ctx, offers...)
}

// runDay books a deposit for each customer, and runs each job on random hosts.
func (h *history) runDay(ctx context.Context, jobs int, final bool) {
	var deposits, openings, batches []ledger.Command
	for i := range parties {
		deposits = append(deposits, &ledger.Deposit{Customer: fmt.Sprint("c", i), Currency: ledger.USD, Amount: int64(jobs) * usd, Ref: fmt.Sprint("pay-", h.random.Uint64())})
	}
	h.submit(ctx, deposits...)
	hostOf := make([]int, jobs*leasesPerJob)
	for i := range hostOf {
		hostOf[i] = h.random.IntN(hosts)
		openings = append(openings, &ledger.OpenLease{Host: fmt.Sprint("h", hostOf[i]), Namespace: fmt.Sprint("c", owner(i%jobs)), Job: fmt.Sprint("job-", i%jobs),
			Group: "group", Task: "main", Alloc: fmt.Sprintf("%016x", h.random.Uint64()), Invocation: "1", Resources: ledger.Resources{MilliCores: 1000, MemoryMiB: 256}})
	}
	records, ms := map[int][]ledger.Record{}, uint64(runFor.Milliseconds())
	for i, id := range h.submit(ctx, openings...) {
		records[hostOf[i]] = append(records[hostOf[i]], ledger.Record{Lease: ledger.LeaseID(id), Seq: 1, Epoch: 1, Known: ledger.KnownAll, Final: final,
			Active: ledger.Totals{WallMs: ms, CPUMs: h.random.Uint64N(ms), MemoryMiBMs: 256 * ms}})
	}
	for host, r := range records {
		batches = append(batches, &ledger.UsageBatch{Host: ledger.HostID(h.hostIDs[host]), Records: r})
	}
	h.clock.Add(int64(ms))
	h.submit(ctx, batches...)
}
