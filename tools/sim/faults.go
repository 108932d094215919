package sim

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/raftstore/faultfs"
	"github.com/joulecloud/joule/settlement/node"
)

// torment breaks things until ctx ends, then mends everything. Each run has its own mix of faults,
// because some bugs need many of one kind in a row, and others a calm cluster.
func (c *cluster) torment(ctx context.Context) {
	faults := []func(){
		c.partition, c.partition, c.worsenWeather, c.worsenWeather, c.breakDisk, c.breakDisk,
		c.flip, c.stepClock, c.isolateLeader,
		func() { c.anyServer().interruptWrite() },
		func() { c.anyServer().interruptWrite() },
		func() { c.crashOne(ctx) },
		func() { c.crashOne(ctx) },
		c.crashAll,
		func() { c.takeSnapshot(ctx) },
		func() { c.handOver(ctx) },
		func() { c.replaceDisk(ctx) },
		func() { c.removeAndReadd(ctx) },
	}
	mix := []func(){c.net.heal, c.net.heal, c.net.heal}
	for _, fault := range faults {
		for range []int{0, 1, 1, 3}[c.rng.n(4)] {
			mix = append(mix, fault)
		}
	}
	for c.pause(ctx, 200*time.Millisecond, 4*time.Second) {
		mix[c.rng.n(len(mix))]()
	}
	c.mend()
}

func (c *cluster) anyServer() *server { return c.servers[c.rng.n(len(c.servers))] }

// leading returns a server that takes itself for the leader, and its node; nil if none does.
func (c *cluster) leading() (*server, *node.Node) {
	for _, s := range c.servers {
		if n, _ := s.live(); n != nil && n.Store().IsLeader() {
			return s, n
		}
	}
	return nil, nil
}

func (c *cluster) worsenWeather() {
	c.count("bad weather")
	if c.rng.n(2) == 0 { // a quick network, on which a late message can be overtaken by a whole election
		c.net.setWeather(weather{repeat: float64(c.rng.n(30)) / 100, held: float64(c.rng.n(10)) / 100, delay: fair.delay, late: 30 * time.Second})
		return
	}
	c.net.setWeather(weather{drop: float64(c.rng.n(30)) / 100, repeat: float64(c.rng.n(30)) / 100,
		delay: c.rng.between(time.Millisecond, 700*time.Millisecond), late: 10 * time.Second})
}

// crashOne kills a server's process or cuts its power, and leaves it down for a while.
// It may be interrupted again while it catches up.
func (c *cluster) crashOne(ctx context.Context) {
	s := c.anyServer()
	s.mu.Lock()
	if c.rng.n(2) == 0 {
		s.down(s.afterKill())
	} else {
		s.down(s.afterPowerCut(faultfs.Kept(c.rng.n(3))))
	}
	s.mu.Unlock()
	if !c.pause(ctx, 0, 20*time.Second) {
		return
	}
	s.bringUp()
	if c.rng.n(2) == 0 {
		s.interruptWrite()
	}
}

func (c *cluster) crashAll() {
	c.count("crashes of all")
	for _, s := range c.servers {
		s.crash(faultfs.Kept(c.rng.n(3)))
	}
	c.bringUpAll(2 * time.Second)
}

func (c *cluster) takeSnapshot(ctx context.Context) {
	n, _ := c.anyServer().live()
	if n == nil {
		return
	}
	c.count("snapshots")
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_ = n.Store().TakeSnapshot(ctx) // the disk may be broken
}

// handOver has the leader ask another voter to start an election, as it does when its disk stalls.
// The leader may hear of that election late or never, and go on leading for a while.
func (c *cluster) handOver(ctx context.Context) {
	s, n := c.leading()
	if n == nil {
		return
	}
	members := n.Store().Peers()
	to := members[c.rng.n(len(members))]
	if to.Nonvoter || to.ID == n.Store().ID() {
		return
	}
	if c.rng.n(2) == 0 {
		addr := raft.ServerAddress(s.id)
		c.net.setSlow(addr, 800*time.Millisecond) // within its lease
		defer c.net.setSlow(addr, 0)
		c.pause(ctx, 0, time.Second)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if n.Store().HandOver(ctx, to) != nil {
		return
	}
	c.count("hand-overs")
	if c.rng.n(2) == 0 {
		c.isolate(s, members)
	}
}

func (c *cluster) isolateLeader() {
	if s, n := c.leading(); n != nil {
		c.isolate(s, n.Store().Peers())
	}
}

// isolate cuts a server off from the voters. A non-voter still answers it.
func (c *cluster) isolate(s *server, members []raftstore.Peer) {
	c.count("leaders isolated")
	for _, p := range members {
		if !p.Nonvoter {
			c.net.setCut(raft.ServerAddress(s.id), raft.ServerAddress(p.Addr))
			c.net.setCut(raft.ServerAddress(p.Addr), raft.ServerAddress(s.id))
		}
	}
}

// mend ends every fault and brings every server up.
func (c *cluster) mend() {
	c.net.heal()
	for _, s := range c.servers {
		s.mu.Lock()
		disk := s.disk
		s.unflip()
		s.doomed.Store(false)
		s.mu.Unlock()
		disk.SetFault(nil)
	}
	c.bringUpAll(0)
}

// bringUpAll starts every server, each within a while. One that needs another's
// journal may need the others to run first.
func (c *cluster) bringUpAll(within time.Duration) {
	var all sync.WaitGroup
	for _, s := range c.servers {
		late := c.rng.between(0, within)
		all.Go(func() {
			time.Sleep(late)
			s.bringUp()
		})
	}
	all.Wait()
}

// pause waits for a while; false: ctx ended.
func (c *cluster) pause(ctx context.Context, low, high time.Duration) bool {
	return wait(ctx.Done(), c.rng.between(low, high)) && ctx.Err() == nil
}

// wait waits for a while; false: done closed first.
func wait(done <-chan struct{}, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-done:
		return false
	}
}

// supervise starts servers again that ended by themselves, often at once.
func (c *cluster) supervise(ctx context.Context) {
	var starts sync.WaitGroup
	defer starts.Wait()
	for {
		select {
		case s := <-c.failed:
			delay := c.rng.between(0, []time.Duration{10 * time.Millisecond, 3 * time.Second}[c.rng.n(2)])
			starts.Go(func() {
				time.Sleep(delay)
				s.bringUp()
			})
		case <-ctx.Done():
			return
		}
	}
}

// stepClock sets a server's clock: to the time, or up to an hour off it.
func (c *cluster) stepClock() {
	if c.steady {
		return
	}
	s := c.servers[c.rng.n(len(c.servers))]
	skew := []time.Duration{0, time.Second, time.Minute, time.Hour}[c.rng.n(4)]
	if c.rng.n(2) == 0 {
		skew = -skew
	}
	s.skew.Store(int64(skew))
	c.count("clocks set")
}

// partition cuts one link one way, or one server off one way or both.
func (c *cluster) partition() {
	a := c.servers[c.rng.n(len(c.servers))]
	kind := c.rng.n(4)
	for i, b := range c.servers {
		from, to := raft.ServerAddress(a.id), raft.ServerAddress(b.id)
		if a == b || kind == 3 && i != c.rng.n(len(c.servers)) {
			continue
		}
		if kind != 1 {
			c.net.setCut(from, to)
		}
		if kind == 1 || kind == 2 {
			c.net.setCut(to, from)
		}
	}
	c.count("partitions")
}

// breakDisk makes one of a server's next writes or fsyncs fail. At that moment its process may be
// killed instead, or its power may go.
func (c *cluster) breakDisk() {
	kind := []string{"sync", "write", ""}[c.rng.n(3)]
	err := []error{faultfs.ErrIO, faultfs.ErrFull, faultfs.ErrPower}[c.rng.n(3)]
	c.anyServer().failAt(kind, "", 1+c.rng.n(40), err, c.rng.n(2) == 0)
}

// interruptWrite ends a process between a write and its sync, or fails that sync.
func (s *server) interruptWrite() {
	dice := s.c.rng
	store := []string{logDir, logDir, journalDir, snapDir, snapDir, "meta/"}[dice.n(6)]
	err := []error{faultfs.ErrIO, faultfs.ErrPower}[dice.n(2)]
	s.failAt("sync", store, 1+dice.n(7), err, true)
}

// failAt fails the nth next operation of a kind below a path. ErrPower stops the disk, and with it
// the process alone or the whole machine. In half of the cases the power then goes as soon as the
// next process has promised something, before a later sync can hide a loss.
func (s *server) failAt(kind, path string, nth int, err error, processAlone bool) {
	s.mu.Lock()
	disk := s.disk
	s.mu.Unlock()
	s.c.count("disk faults set")
	doomed := s.c.rng.n(2) == 0
	disk.SetFault(func(op faultfs.Op) error {
		if !strings.HasPrefix(op.Kind, kind) || !strings.HasPrefix(op.Path, path) {
			return nil
		}
		nth--
		if nth != 0 {
			return nil
		}
		s.faulted.Store(disk)
		s.doomed.Store(doomed)
		if errors.Is(err, faultfs.ErrPower) {
			go s.stopped(disk, processAlone) // which needs the disk, too
		}
		return err
	})
}

// flip changes a bit of a server's log or journal while it is down. The change
// must be found when the server starts or when the bit is read, or mean
// nothing; once found, the old bit comes back.
func (c *cluster) flip() {
	s := c.servers[c.rng.n(len(c.servers))]
	n, _ := s.live()
	if n == nil {
		return
	}
	s.crash(faultfs.KeptAll)
	s.mu.Lock()
	// Only a server that has written since it started knows how far its log
	// had got (raftstore's mark is not synced).
	if s.flipped == nil && s.markIsExact(n.Store().Stats().LastIndex) {
		paths := append(s.disk.Paths(logDir), s.disk.Paths(journalDir)...)
		path := paths[c.rng.n(len(paths))]
		if used := len(bytes.TrimRight(s.disk.Content(path), "\x00")); used > 0 {
			f := &flipped{path: path, bit: int64(c.rng.n(used * 8))}
			s.disk.Flip(path, f.bit)
			f.around = f.surroundings(s.disk)
			s.flipped = f
			s.hurt = s.hurt || strings.HasPrefix(path, journalDir)
			c.count("flipped bits")
		}
	}
	s.mu.Unlock()
	s.bringUp()
}

type flipped struct {
	path   string
	bit    int64
	around []byte
}

// surroundings tell whether the place was written anew meanwhile.
func (f *flipped) surroundings(d *faultfs.Disk) []byte {
	b := d.Content(f.path)
	return b[min(int64(len(b)), max(0, f.bit/8-100)):min(int64(len(b)), f.bit/8+100)]
}

// unflip puts the old bit back; s.mu is held.
func (s *server) unflip() {
	if s.flipped != nil && bytes.Equal(s.flipped.around, s.flipped.surroundings(s.disk)) {
		s.disk.Flip(s.flipped.path, s.flipped.bit)
	}
	s.flipped = nil
}

// markIsExact also compares the checksum. A torn write can leave the right index in a mark that raftstore ignores.
func (s *server) markIsExact(last uint64) bool {
	want := binary.LittleEndian.AppendUint64(nil, last)
	want = binary.LittleEndian.AppendUint32(want, crc32.Checksum(want, crc32.MakeTable(crc32.Castagnoli)))
	return bytes.Equal(s.disk.Content(markPath), want)
}
