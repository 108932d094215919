package sim

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/raftstore/faultfs"
	"github.com/joulecloud/joule/settlement/leader"
	"github.com/joulecloud/joule/settlement/leader/enforce"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/wire"
)

const (
	// timeToStop is what the stopped jobs' shutdown delays and kill timeouts add up to.
	timeToStop = time.Minute
	// paidBeyond is rule U11's limit beyond timeToStop, with one change of leader.
	paidBeyond = 3 * time.Minute
)

// stoppedJobs is a Nomad whose allocations have all ended at one time.
type stoppedJobs struct{ ended time.Time }

func (stoppedJobs) SyncIfOlder(context.Context, time.Duration) error { return nil }
func (stoppedJobs) HasSuccessor(string) bool                         { return false }
func (n stoppedJobs) Runs(string) bool                               { return time.Now().Before(n.ended) }

func (n stoppedJobs) Unwanted(_ context.Context, alloc, _ string) (nomad.StopTime, bool, error) {
	return nomad.StopTime{Stopping: timeToStop}, !n.Runs(alloc), nil
}

// greedyHost never stops its task, and chooses when and where it reports.
type greedyHost struct {
	id    ledger.HostID
	key   ed25519.PrivateKey
	every time.Duration
	to    string // "the leader", "followers" or "any server"

	lease  ledger.LeaseID
	opened time.Time
	seq    uint64
	heard  sync.Map // by server: when this host last reached it
}

func (h *greedyHost) run(ctx context.Context, c *cluster) {
	for more := true; more; {
		more = c.pause(ctx, h.every/2, h.every)
		h.report(context.WithoutCancel(ctx), c)
	}
}

// report hands all of the task's time to a server of the host's choice, which forwards it to the leader.
func (h *greedyHost) report(ctx context.Context, c *cluster) {
	h.seq += 2 // with a gap, no hash of the last record is needed
	r := ledger.Record{Lease: h.lease, Seq: h.seq, Epoch: 1, Known: ledger.KnownAll, Active: ledger.Totals{WallMs: uint64(time.Since(h.opened).Milliseconds())}}
	r.Hash = wire.HashRecord(wire.AppendRecord(nil, &r))
	batch := &ledger.UsageBatch{Host: h.id, Records: []ledger.Record{r}}
	copy(batch.Signature[:], ed25519.Sign(h.key, wire.BatchSigningBytes(wire.AppendBatch(nil, h.id, batch.Boot, batch.Records))))
	for c.pause(ctx, 0, 100*time.Millisecond) {
		chosen := c.servers[c.rng.n(len(c.servers))]
		leading, n := c.leader()
		if n == nil || h.to == "the leader" && chosen != leading || h.to == "followers" && chosen == leading {
			continue
		}
		h.heard.Store(chosen, time.Now())
		call, cancel := context.WithTimeout(ctx, 3*time.Second)
		_, err := n.Submit(call, ledger.Envelope{Command: batch})
		cancel()
		if err == nil {
			return
		}
	}
}

// leader returns a server that takes itself for the leader, or nil.
func (c *cluster) leader() (*server, *node.Node) {
	for _, s := range c.servers {
		if n, _ := s.live(); n != nil && n.LeaderTerm() != 0 {
			return s, n
		}
	}
	return nil, nil
}

// enforceOn runs the leader's duty in each of a server's lives.
func enforceOn(ctx context.Context, s *server, jobs stoppedJobs, hosts []*greedyHost) {
	heard := func(host uint32) (time.Duration, bool) {
		at, ever := hosts[host-1].heard.Load(s)
		last, _ := at.(time.Time)
		return time.Since(last), ever
	}
	for wait(ctx.Done(), time.Second) {
		n, life := s.live()
		if n == nil {
			continue
		}
		alive, end := context.WithCancel(ctx)
		term := func() uint64 {
			if _, now := s.live(); now != life {
				end()
				return 0
			}
			return n.LeaderTerm()
		}
		orphans := &enforce.Orphans{Node: n, Mirror: jobs, Nomad: jobs, Heard: heard, Log: s.c.log}
		leader.New(term).Run(alive, orphans.Run)
		end()
	}
}

func (c *cluster) crashLeaders(ctx context.Context) {
	for c.pause(ctx, time.Minute, 3*time.Minute) {
		if s, _ := c.leader(); s != nil {
			s.crash(faultfs.KeptSome)
			s.bringUp()
		}
	}
}

// A lease is paid until its allocation has ended, and for a bounded time after that (rule U11), whenever and
// wherever its host reports, and while leaders come and go.
func TestSimulationOfStoppedJobs(t *testing.T) {
	seed := testseed.Get(t, "SIM_SEED")
	inBubble(t, map[string]int{}, func(t *testing.T) {
		c := newCluster(t, seed, 3, t.TempDir(), slog.New(slog.DiscardHandler))
		c.bringUpAll(0)
		hosts := startGreedyHosts(t.Context(), &client{c: c, h: new(history), name: "operator"})
		jobs := stoppedJobs{ended: time.Now().Add(c.rng.between(10*time.Second, 2*time.Minute))}

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		var all sync.WaitGroup
		for _, s := range c.servers {
			all.Go(func() { enforceOn(ctx, s, jobs, hosts) })
		}
		for _, h := range hosts {
			all.Go(func() { h.run(ctx, c) })
		}
		c.crashLeaders(ctx)
		all.Wait()

		for _, h := range hosts {
			lease := c.readLease(t.Context(), h.lease)
			beyond := time.Duration(lease.Billed.WallMs)*time.Millisecond - jobs.ended.Sub(h.opened)
			if beyond < 0 || beyond > timeToStop+paidBeyond || lease.Reason == ledger.CloseNone && lease.Deadline == 0 {
				t.Errorf("a host that reports to %s every %s is paid for %s after its allocation's end: %+v", h.to, h.every, beyond, lease)
			}
		}
		c.stop()
	})
}

// startGreedyHosts opens a lease on a host of each kind.
func startGreedyHosts(ctx context.Context, operator *client) (hosts []*greedyHost) {
	var keys []ed25519.PrivateKey
	for _, every := range []time.Duration{2 * time.Second, 12 * time.Second, 3 * time.Minute, 9 * time.Minute} {
		for _, to := range []string{"the leader", "followers", "any server"} {
			id := len(hosts) + 1
			keys = append(keys, ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%032d", id)))
			hosts = append(hosts, &greedyHost{id: ledger.HostID(id), key: keys[id-1], every: every, to: to})
		}
	}
	operator.world(ctx, keys)
	for _, h := range hosts {
		name := fmt.Sprint("h", h.id)
		res := operator.must(ctx, &ledger.OpenLease{Host: name, Namespace: "acme", Job: "job", Group: "g", Task: "t", Alloc: name, Invocation: "1"})
		h.lease, h.opened = res.Lease.Lease, time.Now()
	}
	return hosts
}

// readLease asks the leader, once there is one.
func (c *cluster) readLease(ctx context.Context, id ledger.LeaseID) (lease ledger.Lease) {
	for lease.ID == 0 && c.pause(ctx, 0, time.Second) {
		n, _ := c.servers[c.rng.n(len(c.servers))].live()
		_ = n.Read(ctx, func(l *ledger.Ledger) error { // a follower refuses
			lease, _ = l.Lease(id)
			return nil
		})
	}
	return lease
}
