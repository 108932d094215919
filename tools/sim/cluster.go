package sim

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/raftstore/faultfs"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/node"
)

// cluster is some servers in one bubble.
type cluster struct {
	tb      testing.TB
	rng     *dice
	net     *network
	log     *slog.Logger
	dir     string
	peers   []raftstore.Peer
	servers []*server
	failed  chan *server // one whose process ended by itself
	steady  bool         // no clock is ever set
	closing sync.WaitGroup

	tune func(*server, *node.Config) // before each start; may be nil

	replacing atomic.Bool    // one server is replaced or removed at a time
	joining   sync.WaitGroup // for that server to have its vote again

	mu     sync.Mutex
	counts map[string]int // what happened, for the report
}

// dice is a seeded source for several goroutines.
type dice struct {
	mu sync.Mutex
	r  *rand.Rand
}

func (d *dice) n(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.r.IntN(n)
}

func (d *dice) between(low, high time.Duration) time.Duration {
	return low + time.Duration(d.n(int(high-low)+1))
}

func newCluster(tb testing.TB, seed uint64, servers int, dir string, log *slog.Logger) *cluster {
	c := &cluster{tb: tb, rng: &dice{r: rand.New(rand.NewPCG(seed, 1))}, net: newNetwork(rand.New(rand.NewPCG(seed, 2)), newAcks(tb)), log: log,
		dir: dir, failed: make(chan *server, 64), counts: map[string]int{}}
	for i := range servers {
		id := fmt.Sprint("s", i+1)
		c.peers = append(c.peers, raftstore.Peer{ID: id, Addr: id})
		s := &server{c: c, id: id, disk: faultfs.New(), starting: make(chan struct{}, 1)}
		s.disk.StrictNames = true
		s.meta = faultfs.NewMeta(s.disk)
		c.servers = append(c.servers, s)
	}
	return c
}

func (c *cluster) count(what string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[what]++
}

// server is one machine, up or down.
type server struct {
	c  *cluster
	id string // its name and address

	replaced int // how often its disk was replaced: each time another server is there

	// starting is held by whoever brings the server up. It is a channel, since
	// virtual time stands still while anybody waits for a mutex.
	starting chan struct{}

	mu       sync.Mutex
	disk     *faultfs.Disk
	meta     *faultfs.Meta
	node     *node.Node // nil: down
	end      *endpoint
	life     int      // counts starts and crashes
	flipped  *flipped // a bit that is not as it was written
	refusals []error  // of the last starts
	hurt     bool     // a bit of its journal was flipped once
	ran      bool     // its last start went well

	skew    atomic.Int64                 // ns that its clock is ahead
	faulted atomic.Pointer[faultfs.Disk] // on which an operation has last failed
	doomed  atomic.Bool                  // its power goes right after its next process has promised something
}

// live returns the running node and which life it is in.
func (s *server) live() (*node.Node, int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.node, s.life
}

// start brings a server up from its disk. It reports whether it runs.
func (s *server) start() bool {
	s.mu.Lock()
	if s.node != nil {
		s.mu.Unlock()
		return true
	}
	s.life++
	life, disk := s.life, s.disk
	if s.ran {
		s.ran = false
		s.c.net.newLife(raft.ServerAddress(s.id))
	}
	answered := func() {}
	if s.doomed.Swap(false) {
		answered = func() { s.stopped(disk, false) }
	}
	s.end = s.c.net.attach(raft.ServerID(s.raftID()), raft.ServerAddress(s.id), answered)
	mark, err := openMark(disk)
	var snaps *raftstore.Snapshots
	if err == nil {
		snaps, err = openSnapshots(disk, s.c.log)
	}
	if err != nil { // broken, as everything is then
		s.down(s.afterFailure())
		s.mu.Unlock()
		return false
	}
	rc := raftstore.Default()
	rc.ID, rc.Transport, rc.Snapshots = s.raftID(), s.end, snaps
	rc.LogDisk = &raftstore.LogDisk{VFS: logVFS{disk.VFS()}, Meta: logMeta{s.meta}, Mark: mark, SegmentBytes: 64 << 10}
	if s.replaced == 0 {
		rc.Bootstrap = s.c.peers
	}
	rc.SnapshotInterval, rc.SnapshotThreshold, rc.TrailingLogs = 10*time.Second, 60, 30
	// The process ends at a fatal error: so does the goroutine that met it, and
	// soon everything else.
	rc.Fatal = func(err error) {
		s.died(life, err)
		runtime.Goexit()
	}
	cfg := node.Config{Raft: rc, DataDir: filepath.Join(s.c.dir, fmt.Sprintf("%s-%d", s.id, life)), JournalFS: journalFS{disk}, Peers: peers{s, s.end},
		WallClock:   func() time.Time { return time.Now().Add(time.Duration(s.skew.Load())) },
		VerifyAfter: -1} // the simulation looks for flipped bits itself
	if s.c.tune != nil {
		s.c.tune(s, &cfg)
	}
	s.mu.Unlock()

	var n *node.Node
	err = errGone
	opened := make(chan struct{})
	go func() {
		defer close(opened)
		n, err = node.Open(cfg, s.c.log.With("life", life))
	}()
	<-opened
	if err != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.down(s.afterFailure())
		s.refusals = append(s.refusals[max(0, len(s.refusals)-2):], err)
		switch {
		case broken(err) || errors.Is(err, errGone) || errors.Is(err, errNoBlocks):
		case s.flipped != nil && damaged(err):
			s.c.count("flips found")
			s.unflip()
		default:
			if !s.c.tb.Failed() { // each further try would say the same
				s.c.tb.Errorf("%s: start: %v\n%s", s.id, err, s.describe())
			}
		}
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.life != life { // crashed meanwhile
		s.c.reap(n)
		return false
	}
	s.c.net.acks.started(rc.ID, n.Store().Stats())
	s.node = n
	s.ran = true
	return true
}

var errGone = errors.New("the process ended while it started")

// broken reports whether an error is one of those that were injected.
func broken(err error) bool {
	return errors.Is(err, faultfs.ErrIO) || errors.Is(err, faultfs.ErrFull) || errors.Is(err, faultfs.ErrPower)
}

// describe says what is on a server's disk; s.mu is held.
func (s *server) describe() string {
	state, _ := s.meta.Load(logDir) // it can't fail
	out := fmt.Sprintf("segments: %+v\n", state)
	if snaps, err := openSnapshots(s.disk, s.c.log); err == nil {
		metas, _ := snaps.List()
		for _, m := range metas {
			out += fmt.Sprintf("snapshot to %d\n", m.Index)
		}
	}
	for _, dir := range []string{logDir, journalDir, snapDir} {
		out += fmt.Sprintln(s.disk.Paths(dir))
	}
	return out
}

// damaged reports whether an error says that the disk changed something.
func damaged(err error) bool {
	var corrupt *journal.CorruptError
	return errors.Is(err, raftstore.ErrDamaged) || errors.As(err, &corrupt)
}

// died takes note of a process that ended by a fatal error.
func (s *server) died(life int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.life != life {
		return // it was dead already
	}
	switch {
	case broken(err), errors.Is(err, wal.ErrSealed) && s.faulted.Load() == s.disk:
		s.c.count("fatal disk faults")
	case s.flipped != nil && damaged(err):
		s.c.count("flips found")
	case errors.Is(err, errNoBlocks):
	default:
		s.c.tb.Errorf("%s: fatal: %v", s.id, err)
	}
	found := damaged(err)
	s.fail(s.afterFailure())
	if found {
		s.unflip()
	}
}

// stopped ends the process that uses a disk, alone or with the power. It may have lived with
// the disk's error, as of a snapshot, and an idle one would not meet another.
func (s *server) stopped(disk *faultfs.Disk, processAlone bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.disk != disk {
		return
	}
	if processAlone {
		s.fail(s.afterKill())
		return
	}
	s.fail(s.afterPowerCut(faultfs.Kept(s.c.rng.n(2))))
}

// fail ends the process and has the server started again; s.mu is held.
func (s *server) fail(next *faultfs.Disk) {
	s.down(next)
	select {
	case s.c.failed <- s:
	default:
	}
}

// crash cuts a server's power at this instant.
func (s *server) crash(kept faultfs.Kept) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down(s.afterPowerCut(kept))
}

// afterFailure returns the disk after a process has failed: most often the machine lives on. s.mu is held.
func (s *server) afterFailure() *faultfs.Disk {
	if s.c.rng.n(4) == 0 {
		return s.afterPowerCut(faultfs.KeptSome)
	}
	return s.afterKill()
}

// afterKill returns the disk with the page cache that the process has left; s.mu is held.
func (s *server) afterKill() *faultfs.Disk {
	s.c.count("ends of a process alone")
	return s.disk.Kill()
}

// afterPowerCut returns the disk as it is after a reboot; s.mu is held.
func (s *server) afterPowerCut(kept faultfs.Kept) *faultfs.Disk {
	s.c.count("power cuts")
	s.c.rng.mu.Lock()
	next := s.disk.Restart(s.c.rng.r, kept)
	s.c.rng.mu.Unlock()
	// With an exact mark, the next start reports any log entry that was written and is gone.
	if mark := s.disk.Content(markPath); mark != nil && s.c.rng.n(2) == 0 {
		next.SetContent(markPath, mark)
	}
	return next
}

// down ends the process, and gives the server the disk that the next one finds; s.mu is held.
func (s *server) down(next *faultfs.Disk) {
	s.life++
	if s.end != nil {
		_ = s.end.Close() // it can't fail
	}
	s.meta = s.meta.On(next)
	s.disk = next
	if s.node != nil {
		s.c.reap(s.node)
		s.node = nil
	}
}

// reap waits for what is left of a dead process. The library's goroutines may
// wait forever for the one that died of a fault.
func (c *cluster) reap(n *node.Node) {
	c.closing.Go(func() {
		closed := make(chan struct{})
		go func() {
			defer close(closed)
			n.Close()
		}()
		select {
		case <-closed:
		case <-time.After(time.Minute):
			c.count("dead processes with leftovers")
		}
	})
}

// bringUp starts a server until it runs.
func (s *server) bringUp() {
	s.starting <- struct{}{}
	defer func() { <-s.starting }()
	for range 20 {
		if s.start() {
			return
		}
		time.Sleep(time.Second)
	}
	s.c.tb.Errorf("%s: can't be brought up: %v", s.id, s.refusals)
}

// copyJournal gives a new server the longest other journal, as it would fetch one before it joins.
func (s *server) copyJournal() {
	var best map[string][]byte
	size, hurt := 0, false
	for _, other := range s.c.servers {
		if other == s {
			continue
		}
		files, n := map[string][]byte{}, 0
		other.mu.Lock()
		for _, path := range other.disk.Paths(journalDir) {
			if strings.HasSuffix(path, ".jl") {
				files[path] = other.disk.Content(path)
				n += len(files[path])
			}
		}
		otherHurt := other.hurt || other.flipped != nil
		other.mu.Unlock()
		if n > size {
			best, size, hurt = files, n, otherHurt
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hurt = hurt // a flipped bit came along
	for path, b := range best {
		s.disk.SetContent(path, b)
	}
}
