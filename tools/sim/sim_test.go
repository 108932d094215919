package sim

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
)

// TestSimulation runs clusters one after another for SIM_TIME (default: a
// few) and at least SIM_RUNS times, each with the next seed from SIM_SEED on (default: see testseed; make sim: random).
func TestSimulation(t *testing.T) {
	seed := firstSeed(t)
	budget := 10 * time.Second
	if testing.Short() {
		budget = 2 * time.Second
	}
	if s := os.Getenv("SIM_TIME"); s != "" {
		var err error
		if budget, err = time.ParseDuration(s); err != nil {
			t.Fatalf("SIM_TIME: %v", err)
		}
	}
	minRuns, err := strconv.Atoi(cmp.Or(os.Getenv("SIM_RUNS"), "1"))
	if err != nil || minRuns < 1 {
		t.Fatalf("SIM_RUNS: want a number from 1 up, got %q", os.Getenv("SIM_RUNS"))
	}
	total, runs := map[string]int{}, 0
	for start := time.Now(); runs < minRuns || time.Since(start) < budget; runs++ {
		ok := t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			for what, n := range run(t, seed) {
				total[what] += n
			}
		})
		if !ok {
			if !replayable {
				t.Log("this run had Go's own scheduler, so its seed may pass next time; runs of `make sim` repeat exactly")
			}
			t.Fatalf("again: make sim SIM_SEED=%d SIM_TIME=0s", seed)
		}
		seed++
	}
	delete(total, traceKey)
	t.Logf("%d runs, last seed %d: %v", runs, seed-1, total)
}

// firstSeed calls testseed.Get in a subtest, to suppress its hint. That hint would name the first seed of many.
func firstSeed(t *testing.T) (seed uint64) {
	if !t.Run("first seed", func(t *testing.T) { seed = testseed.Get(t, "SIM_SEED") }) {
		t.FailNow()
	}
	return seed
}

// inBubble runs a cluster's life in virtual time.
func inBubble(t *testing.T, counts map[string]int, life func(*testing.T)) {
	defer func() {
		// The library never answers some proposals that were queued when it shut
		// down: those goroutines are all that may be left.
		if p := recover(); p != nil {
			if !strings.Contains(fmt.Sprint(p), "main bubble goroutine has exited but blocked goroutines remain") {
				panic(p)
			}
			counts["bubbles with leftovers"]++
		}
	}()
	synctest.Test(t, life)
}

// stop closes the servers that run.
func (c *cluster) stop() {
	for _, s := range c.servers {
		if n, _ := s.live(); n != nil {
			if err := n.Close(); err != nil {
				c.tb.Errorf("%s: close: %v", s.id, err)
			}
		}
	}
	c.closing.Wait()
}

// simreplay_test.go sets these if the runtime lets a seed decide the order of goroutines.
var (
	replayable  bool
	seedRuntime = func(uint64) (undo func()) { return func() {} }
)

// traceKey is the count that holds a hash of all messages.
const traceKey = "trace"

// snapshotOften keeps so little of the log that a short absence needs a snapshot.
func snapshotOften(_ *server, cfg *node.Config) {
	cfg.Raft.SnapshotInterval, cfg.Raft.SnapshotThreshold, cfg.Raft.TrailingLogs = 2*time.Second, 8, 5
	cfg.Raft.MaxAppendEntries = 4
}

// run is one cluster's life.
func run(t *testing.T, seed uint64) map[string]int {
	dir := t.TempDir() // in the bubble, its name would follow from the seed, and could be taken
	undo := seedRuntime(seed)
	defer undo()
	counts := map[string]int{}
	log := slog.New(slog.DiscardHandler)
	if os.Getenv("SIM_LOG") != "" {
		log = slog.New(slog.NewTextHandler(t.Output(), nil))
	}
	inBubble(t, counts, func(t *testing.T) {
		servers := []int{5, 3, 3, 3, 5, 3, 3, 1}[seed%8]
		c := newCluster(t, seed, servers, dir, log)
		if seed%5 < 2 {
			c.tune = snapshotOften
		}
		c.steady = seed%3 != 0
		c.counts = counts
		h := new(history)
		for _, s := range c.servers {
			s.bringUp()
		}
		keys := make([]ed25519.PrivateKey, hosts)
		r := rand.New(rand.NewPCG(seed, 3))
		for i := range keys {
			var b [ed25519.SeedSize]byte
			for j := range b {
				b[j] = byte(r.Uint32())
			}
			keys[i] = ed25519.NewKeyFromSeed(b[:])
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		(&client{c: c, h: h, name: "operator"}).world(ctx, keys)

		bad, end := context.WithTimeout(ctx, time.Duration(60+r.IntN(60))*time.Second)
		defer end()
		var clients, others sync.WaitGroup
		superCtx, stop := context.WithCancel(ctx)
		others.Go(func() { c.supervise(superCtx) })
		for i, k := range keys {
			clients.Go(func() {
				(&client{c: c, h: h, name: fmt.Sprint("host", i+1)}).host(bad, ledger.HostID(i+1), k)
			})
		}
		for i := range 2 {
			clients.Go(func() { (&client{c: c, h: h, name: fmt.Sprint("bank", i)}).banker(bad) })
			clients.Go(func() { (&client{c: c, h: h, name: fmt.Sprint("reader", i)}).reader(bad) })
		}
		clients.Go(func() { (&client{c: c, h: h, name: "believer"}).believer(bad) })
		c.torment(bad)
		clients.Wait()
		c.mend()
		c.joining.Wait()
		c.check(h)
		stop()
		others.Wait()
		c.stop()
		time.Sleep(time.Minute) // for the last late messages
		counts[traceKey] = c.net.traced()
	})
	return counts
}
