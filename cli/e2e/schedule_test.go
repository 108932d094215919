package e2e

import (
	"flag"
	"log"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/tools/testneeds"
)

// Most tests wait for Nomad's and settlement's timers, so several clusters run at once. A test does
// one of five things:
//
//   - It uses a shared cluster together with others (sharedCluster.share). This is the cheapest way, for
//     a test that looks only at its own jobs, and changes no host.
//   - It takes its turn on a shared cluster (sharedCluster.take), which it has to itself until it
//     ends. Turns come in any order, so it must leave the hosts able to take work.
//   - It starts its own cluster beside the others (besideOthers).
//   - It starts a cluster that keeps a core busy for minutes (heavyTests.take).
//   - It calls none of these, and runs alone before all of those. This is for tests that load the
//     machine or need it quiet. They may use a shared cluster too (sharedCluster.lock).
var (
	plainCluster = &sharedCluster{start: startPlainFixture}
	poolCluster  = &sharedCluster{start: startPlainFixture} // for pools, and for tests that drain or stop a host
	// Tests that start many tasks at once share one cluster, so that their bursts never add up.
	busyCluster = &sharedCluster{start: startPlainFixture}
	// CNI's bridge and iptables chains belong to the tests' one network namespace, so only one cluster may use them.
	bridgeCluster = &sharedCluster{start: startBridgeFixture}
	// For what customers do with the CLI. It has a gateway, and the default rules for strangers.
	customerCluster = &sharedCluster{start: startCustomerFixture}

	heavyTests = &testQueue{}

	// places is a semaphore that limits how many clusters run at once; -parallel sets its size.
	places chan struct{}
)

// heavyPlaces is how many places a heavy test's cluster takes. Any other cluster takes one.
const heavyPlaces = 2

func TestMain(m *testing.M) {
	if config := os.Getenv(simulatorVariable); config != "" {
		if err := simulateHosts(config); err != nil {
			log.Fatal(err)
		}
		return
	}
	testneeds.Isolate()
	// With more clusters, two cores are always busy and the tests' timeouts expire.
	setFlag("test.parallel", strconv.Itoa(max(4, runtime.NumCPU()+1)))
	if d := os.Getenv("OUTAGE"); d != "" { // make test-long OUTAGE=10m
		setFlag("outage", d)
	}
	flag.Parse()
	clusters, err := strconv.Atoi(flag.Lookup("test.parallel").Value.String())
	if err != nil || clusters < 1 {
		log.Fatal("-parallel must be a positive number")
	}
	places = make(chan struct{}, clusters)
	// Package testing counts a test that waits for its turn as running, so its own limit is lifted.
	setFlag("test.parallel", "1000")

	code := m.Run()
	// The kernel would remove these with the sandbox. But `joule dev` stops its cluster with the same code, and has none.
	if testneeds.IsIsolated() {
		for _, path := range machineEntries() {
			log.Printf("FAIL: the tests left %s", path)
			code = 1
		}
	}
	os.Exit(code)
}

// machineEntries lists the hosts' directories for mounts, the tasks' cgroups, and the network namespaces of Nomad's allocations.
func machineEntries() []string {
	hosts, _ := filepath.Glob("/run/joule/????????????")
	namespaces, _ := filepath.Glob("/run/netns/????????-????-*")
	groupsV2, _ := filepath.Glob("/sys/fs/cgroup/joule/*/cgroup.procs")
	groupsV1, _ := filepath.Glob("/sys/fs/cgroup/memory/joule/*/cgroup.procs")
	return slices.Concat(hosts, namespaces, groupsV2, groupsV1)
}

func setFlag(name, value string) {
	if err := flag.Set(name, value); err != nil {
		log.Fatalf("-%s=%s: %v", name, value, err)
	}
}

// sharedCluster is a cluster that several tests use. The first of them starts it, and the last one stops it.
type sharedCluster struct {
	start func(devcluster.Programs) (*fixture, error)
	tests atomic.Int64 // those that wait for their turn or have it
	turn  sync.RWMutex // tests that share the cluster hold it for reading

	mu     sync.Mutex
	f      *fixture
	users  int  // the tests that have f
	failed bool // one of them has failed
}

// sharers is a semaphore for the tests that share a cluster. More than these would only queue for the CPU.
var sharers = make(chan struct{}, 3)

// share makes the test parallel, and returns the cluster while other tests may use it too.
func (s *sharedCluster) share(t *testing.T) *fixture {
	t.Helper()
	preparePrograms(t)
	s.tests.Add(1)
	t.Parallel()
	queue(t, s.turn.RLock)
	t.Cleanup(s.turn.RUnlock)
	queue(t, func() { sharers <- struct{}{} })
	t.Cleanup(func() { <-sharers })
	return s.use(t, awaitPlace)
}

// take makes the test parallel, and returns the cluster when the test has it to itself.
func (s *sharedCluster) take(t *testing.T) *fixture {
	t.Helper()
	preparePrograms(t)
	s.tests.Add(1)
	t.Parallel()
	queue(t, s.turn.Lock)
	t.Cleanup(s.turn.Unlock)
	return s.use(t, awaitPlace)
}

// lock returns the cluster for a test that runs alone.
func (s *sharedCluster) lock(t *testing.T) *fixture {
	t.Helper()
	programsOrSkip(t)
	s.tests.Add(1)
	return s.use(t, func() { places <- struct{}{} }) // the heavy tests can't start before this one ends
}

// use returns the cluster, which runs at least until the test ends.
func (s *sharedCluster) use(t *testing.T, getPlace func()) *fixture {
	t.Helper()
	queue(t, s.mu.Lock)
	defer s.mu.Unlock()
	s.users++
	t.Cleanup(func() { s.leave(t) })
	if s.f == nil {
		queue(t, getPlace)
		f, err := s.start(programsOrSkip(t))
		if err != nil {
			<-places
			t.Fatal(err)
		}
		s.f = f
	}
	claimProcesses(t, s.f.dir)
	return s.f
}

func (s *sharedCluster) leave(t *testing.T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.users--
	waiting := s.tests.Add(-1)
	if s.f == nil {
		return
	}
	if t.Failed() {
		s.f.complaints(t.Output())
		s.failed = true
	}
	// A failed test may have left a host broken, so the next turn gets a new cluster.
	isNeeded := s.users > 0 || waiting > 0 && !s.failed
	if isNeeded {
		return
	}
	if err := s.f.stop(); err != nil {
		t.Errorf("stop the cluster: %v", err)
	}
	s.f, s.failed = nil, false
	<-places
}

// testQueue runs tests one after the other, since two at once would starve the other clusters. Together
// they take longest, so the queue gets the first places, and keeps them until its last test has ended.
type testQueue struct {
	tests   atomic.Int64   // those that wait for their turn or have it
	started sync.WaitGroup // done once the queue has its places

	mu   sync.Mutex // locked by the test whose turn it is
	held int        // the number of places that the queue holds
}

// take makes the test parallel, and returns when it is the test's turn.
func (q *testQueue) take(t *testing.T) {
	t.Helper()
	preparePrograms(t)
	if q.tests.Add(1) == 1 {
		q.started.Add(1)
	}
	t.Parallel()
	queue(t, q.mu.Lock)
	t.Cleanup(q.endTurn)
	if q.held > 0 {
		return
	}
	q.held = min(heavyPlaces, cap(places))
	for range q.held {
		places <- struct{}{}
	}
	q.started.Done()
}

func (q *testQueue) endTurn() {
	defer q.mu.Unlock()
	if q.tests.Add(-1) > 0 {
		return
	}
	for range q.held {
		<-places
	}
	q.held = 0
}

// besideOthers makes the test parallel and waits until the machine has room for its cluster.
func besideOthers(t *testing.T) {
	t.Helper()
	preparePrograms(t)
	takePlace(t)
}

// takePlace is besideOthers for a test that needs none of the test programs.
func takePlace(t *testing.T) {
	t.Parallel()
	queue(t, awaitPlace)
	t.Cleanup(func() { <-places })
}

// awaitPlace waits until a parallel test may start a cluster.
func awaitPlace() {
	heavyTests.started.Wait()
	places <- struct{}{}
}

// queue tells tools/internal/gotest that the time of a wait isn't the test's running time.
func queue(t *testing.T, wait func()) {
	t.Attr("waiting", "true")
	wait()
	t.Attr("waiting", "false")
}

// claimProcesses tells tools/internal/gotest that the processes of a cluster use their CPU time for this test.
func claimProcesses(t *testing.T, dir string) { t.Attr("dir", dir) }

// preparePrograms builds the test programs. Tests call it before t.Parallel, so that the compiler
// doesn't take the cores from running clusters.
func preparePrograms(t *testing.T) {
	t.Helper()
	programsOrSkip(t)
	_, err := testPrograms()
	succeed(t, err)
}

// sideBySide runs subtests at the same time and waits for them.
func sideBySide(t *testing.T, cases map[string]func(*testing.T)) {
	var wg sync.WaitGroup
	for name, run := range cases {
		wg.Go(func() { t.Run(name, run) })
	}
	wg.Wait()
}
