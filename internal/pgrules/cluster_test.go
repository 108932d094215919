package pgrules

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/joulecloud/joule/internal/testseed"
)

// simulated is a member's task, and its disk. The WAL is a list of commits, and a position counts them.
type simulated struct {
	rules   *Member
	server  ServerState
	ready   bool
	copy    string
	lineage string
	wal     []int
	seen    Memo // its host may show an old memo while it has no slot

	streams bool
	loaded  []string // the required copies, as the sender to this standby has them
}

// cluster runs the rules of three members under random events, with a model of PostgreSQL and of the pool.
type cluster struct {
	t       *testing.T
	random  *rand.Rand
	nowMs   int64
	members [3]*simulated
	names   int

	memo    Memo
	holder  *simulated // of the slot
	quorum  *Quorum    // nil: the holder isn't a primary yet
	waiting *Memo      // which the primary has written, and the ledger doesn't have yet

	acknowledged []int
	promotions   int
}

func (c *cluster) name() string {
	c.names++
	return fmt.Sprint("n", c.names)
}

// crash restarts a member's task, on an empty disk if its host is lost.
func (c *cluster) crash(m *simulated, loseDisk bool) {
	if m == c.holder {
		c.holder, c.quorum, c.waiting = nil, nil, nil
		for _, other := range c.members {
			other.streams = false
		}
	}
	*m = simulated{rules: newMember(), copy: m.copy, lineage: m.lineage, wal: m.wal, seen: m.seen}
	if loseDisk || m.lineage == "" {
		m.copy, m.lineage, m.wal = c.name(), "", nil
	}
}

func (c *cluster) facts(m *simulated) Facts {
	if m == c.holder || c.random.IntN(3) == 0 {
		m.seen = c.memo
	}
	position := int64(len(m.wal))
	return Facts{UptimeMs: c.nowMs, HasSlot: m == c.holder, Memo: m.seen, Copy: m.copy, Lineage: m.lineage, DataVersion: 15,
		Server: m.server, Streaming: m.streams, Received: position, Replayed: position}
}

func isPrefix(part, whole []int) bool {
	return len(part) <= len(whole) && slices.Equal(part, whole[:len(part)])
}

// stepStandby lets a member that is no primary ask for one, and decide.
func (c *cluster) stepStandby(m *simulated) {
	f := c.facts(m)
	answer := gone
	if c.quorum != nil && c.random.IntN(10) > 0 {
		answer = Answer{Version: 15, Flushed: int64(len(c.holder.wal)), Connected: m.streams}
	}
	m.rules.Hear(f, answer)
	d := m.rules.Decide(f)
	m.ready = d.Ready
	switch d.Action {
	case Wait:
		return
	case Promote:
		c.promote(m, f)
		return
	case Create:
		m.lineage = c.name()
	case Clone:
		m.copy, m.lineage, m.wal = c.name(), c.holder.lineage, slices.Clone(c.holder.wal)
	case Rewind:
		m.copy, m.server, m.streams = c.name(), Stopped, false
		for !isPrefix(m.wal, c.holder.wal) {
			m.wal = m.wal[:len(m.wal)-1]
		}
	case Start:
		m.server = Running
	case Stop:
		m.server, m.streams = Stopped, false
	case Restore:
		c.t.Fatal("a database without a bucket is restored")
	}
	m.rules.Done(d.Action)
}

func (c *cluster) promote(m *simulated, f Facts) {
	if !isPrefix(c.acknowledged, m.wal) {
		c.t.Fatalf("%s is promoted with %v, and lacks some of the acknowledged %v", m.copy, m.wal, c.acknowledged)
	}
	c.promotions++
	c.quorum = &Quorum{MaxLag: 16, Required: f.FirstStandbys()}
	if !f.Listed() {
		m.copy, m.lineage = c.name(), c.name()
	}
	c.memo = Memo{Lineage: m.lineage, Copies: []string{m.copy}}
	m.wal = append(m.wal, c.random.Int()) // the new timeline's first record
}

func (c *cluster) stepPrimary() {
	if c.waiting != nil { // it waits for the memo
		c.memo, c.waiting = *c.waiting, nil
		return
	}
	var senders []Sender
	for _, m := range c.members {
		if m.streams {
			senders = append(senders, Sender{Copy: m.copy, Rank: slices.Index(m.loaded, m.copy) + 1, Replayed: int64(len(m.wal)), Valid: true})
		}
	}
	step, standbys := c.quorum.Next(c.memo.Standbys(), int64(len(c.holder.wal)), senders)
	if step == SetMemo {
		c.waiting = &Memo{Lineage: c.holder.lineage, Copies: append([]string{c.holder.copy}, standbys...)}
	}
}

// stepSender connects a standby, or sends it a commit. As in PostgreSQL, each sender acknowledges commits by the list
// that it has loaded.
func (c *cluster) stepSender(m *simulated) {
	if !m.streams {
		m.streams = m.server == Running && isPrefix(m.wal, c.holder.wal)
		m.loaded = c.quorum.Required
		return
	}
	if c.random.IntN(8) == 0 {
		m.loaded = c.quorum.Required
	}
	m.wal = slices.Clone(c.holder.wal[:min(len(m.wal)+c.random.IntN(3), len(c.holder.wal))])
	if !slices.Contains(m.loaded, m.copy) {
		return
	}
	stored, present := len(m.wal), 0
	for _, other := range c.members {
		if other.streams && slices.Contains(other.loaded, other.copy) {
			stored = min(stored, len(other.wal))
			present++
		}
	}
	if present >= len(m.loaded) && stored > len(c.acknowledged) {
		c.acknowledged = slices.Clone(c.holder.wal[:stored])
	}
}

func (c *cluster) event() {
	c.nowMs += 20
	m := c.members[c.random.IntN(len(c.members))]
	isPrimary := m == c.holder && c.quorum != nil
	switch n := c.random.IntN(1000); {
	case n < 3:
		c.crash(m, n == 0 && len(c.memo.Copies) > 1)
	case n < 15:
		m.streams = false
	case c.holder == nil && (m.ready || n < 30): // a new task gets a free slot before it is ready
		c.holder = m
	case m == c.holder && !isPrimary && !m.ready && n < 300:
		c.crash(m, false)
	case isPrimary && n < 300:
		m.wal = append(m.wal, c.random.Int())
	case isPrimary:
		c.stepPrimary()
	case c.quorum != nil && n < 700:
		c.stepSender(m)
	default:
		c.stepStandby(m)
	}
	for _, m := range c.members {
		if slices.Contains(c.memo.Copies, m.copy) && !isPrefix(c.acknowledged, m.wal) {
			c.t.Fatalf("the memo %v lists %s with %d commits, and %d are acknowledged", c.memo, m.copy, len(m.wal), len(c.acknowledged))
		}
	}
}

func TestNoAcknowledgedCommitIsLost(t *testing.T) {
	const runs = 150
	seed := testseed.Get(t)
	promotions, commits := 0, 0
	for run := range uint64(runs) {
		c := &cluster{t: t, random: rand.New(rand.NewPCG(seed, run))}
		for i := range c.members {
			c.members[i] = &simulated{rules: newMember(), copy: c.name()}
		}
		for range 4000 {
			c.event()
		}
		promotions += c.promotions
		commits += len(c.acknowledged)
	}
	if promotions < 2*runs || commits < 100*runs {
		t.Errorf("the runs had only %d promotions and %d acknowledged commits", promotions, commits)
	}
}
