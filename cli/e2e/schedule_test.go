package e2e

import (
	"flag"
	"fmt"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"testing"
)

// Most tests wait for Nomad's and settlement's timers, so several clusters run at once. A test does
// one of three things:
//
//   - It takes its turn on a shared cluster (sharedCluster.take), which it has to itself until it
//     ends. Turns come in any order, so it must leave the hosts able to take work.
//   - It starts its own cluster beside the others (besideOthers).
//   - It calls neither, and runs alone before all of those. This is for tests that load the machine
//     or need it quiet. They may use a shared cluster too (sharedCluster.lock).
var (
	plainCluster = &sharedCluster{}
	poolCluster  = &sharedCluster{} // for pools, and for tests that drain or stop a host
	// Tests that start many tasks at once share one cluster, so that their bursts never add up.
	busyCluster = &sharedCluster{}
	// CNI's bridge and iptables chains belong to the machine, so only one cluster may use them.
	bridgeCluster = &sharedCluster{bridge: true}

	// ownClusters limits how many tests run their own cluster at once, so that two cores keep up.
	ownClusters = make(chan struct{}, 2)
)

func TestMain(m *testing.M) {
	// A test that waits for its turn counts as running, so the default would leave clusters idle.
	if err := flag.Set("test.parallel", "1000"); err != nil {
		log.Fatal(err)
	}
	if d := os.Getenv("OUTAGE"); d != "" { // make test-long OUTAGE=10m
		if err := flag.Set("outage", d); err != nil {
			log.Fatalf("OUTAGE=%s: %v", d, err)
		}
	}
	code := m.Run()
	if !stopSharedClusters() {
		code = 1
	}
	os.Exit(code)
}

// sharedCluster is a cluster that tests use one after the other. The first of them starts it.
type sharedCluster struct {
	bridge bool           // its first host can make bridge networks
	tests  sync.WaitGroup // those that wait for their turn or have it

	mu  sync.Mutex // held by the test whose turn it is
	f   *fixture
	err error // of the start
}

// afterAll makes the test parallel and waits until all tests of the cluster have ended.
func (s *sharedCluster) afterAll(t *testing.T) {
	t.Helper()
	parallel(t)
	if flag.Lookup("test.parallel").Value.String() != "1" { // else they couldn't run meanwhile
		s.tests.Wait()
	}
}

// take makes the test parallel, and returns the cluster when it is the test's turn.
func (s *sharedCluster) take(t *testing.T) *fixture {
	t.Helper()
	s.tests.Add(1)
	t.Cleanup(s.tests.Done)
	parallel(t)
	return s.lock(t)
}

// lock returns the cluster, and keeps other tests off it until this one ends.
func (s *sharedCluster) lock(t *testing.T) *fixture {
	t.Helper()
	s.mu.Lock()
	t.Cleanup(s.mu.Unlock)
	if s.f == nil && s.err == nil {
		s.f, s.err = startFixture(programsOrSkip(t), s.bridge)
	}
	succeed(t, s.err)
	t.Cleanup(func() {
		if t.Failed() {
			s.f.complaints(t.Output())
		}
	})
	return s.f
}

// stopSharedClusters stops those that were started, and reports whether all stopped cleanly.
func stopSharedClusters() bool {
	var wg sync.WaitGroup
	var failed atomic.Bool
	for _, s := range []*sharedCluster{plainCluster, poolCluster, busyCluster, bridgeCluster} {
		if s.f == nil || s.err != nil {
			continue
		}
		wg.Go(func() {
			if err := s.f.stop(); err != nil {
				fmt.Fprintln(os.Stderr, "stop the cluster:", err)
				failed.Store(true)
			}
		})
	}
	wg.Wait()
	return !failed.Load()
}

// besideOthers makes the test parallel and waits until the machine has room for its cluster.
func besideOthers(t *testing.T) {
	t.Helper()
	parallel(t)
	ownClusters <- struct{}{}
	t.Cleanup(func() { <-ownClusters })
}

// parallel builds the test programs before it calls t.Parallel, so that the compiler doesn't
// take the cores from running clusters.
func parallel(t *testing.T) {
	t.Helper()
	programsOrSkip(t)
	_, err := testPrograms()
	succeed(t, err)
	t.Parallel()
}

// sideBySide runs subtests at the same time and waits for them.
func sideBySide(t *testing.T, cases map[string]func(*testing.T)) {
	var wg sync.WaitGroup
	for name, run := range cases {
		wg.Go(func() { t.Run(name, run) })
	}
	wg.Wait()
}
