// Package paycheck checks for a host that the last record of each of its leases arrived in the
// cluster's signed log, and was paid. It trusts the keys that it has pinned, not the server that answers.
package paycheck

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/receipt/pinned"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

const (
	checkEvery   = time.Minute
	callTimeout  = 20 * time.Second
	overdueAfter = 10 * time.Minute   // a receipt is due within two
	keepFor      = 7 * 24 * time.Hour // a finding, or a lease without a receipt
	waitingMax   = 10_000
	findingsMax  = 20
	stateFile    = "state.json"
)

// Servers are the settlement servers.
type Servers interface {
	Connected() (urls []string)
	Receipts(ctx context.Context, url string, leases []uint64, knownSize int64) (*joulev1.Receipts, error)
}

// expected is a final record that was sent.
type expected struct {
	Record  []byte    `json:"record"`
	Sent    time.Time `json:"sent"`
	Overdue string    `json:"overdue,omitempty"` // why it has no receipt
}

type finding struct {
	Text string    `json:"text"`
	At   time.Time `json:"at"`
}

type state struct {
	Waiting  map[uint64]expected `json:"waiting"` // by lease
	Findings []finding           `json:"findings"`
}

// Checker is safe for concurrent use, but only one Run or Check may be under way.
type Checker struct {
	dir   string // has its state, its pins and the receipts that fail
	key   ed25519.PublicKey
	now   func() time.Time
	log   *slog.Logger
	round int

	mu sync.Mutex
	state
	changed bool
}

// New takes up the state in a directory.
func New(dir string, key ed25519.PublicKey, now func() time.Time, log *slog.Logger) *Checker {
	c := &Checker{dir: dir, key: key, now: now, log: log, state: state{Waiting: map[uint64]expected{}}}
	saved, err := statefile.Read[state](filepath.Join(dir, stateFile))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		log.Warn("the leases that wait for their receipts aren't known", "error", err)
	}
	if err == nil && saved != nil && saved.Waiting != nil {
		c.state = *saved
	}
	return c
}

// Expect notes the final records among those that are about to be sent.
func (c *Checker) Expect(records []wire.Record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range records {
		r := &records[i]
		if !r.Final || len(c.Waiting) >= waitingMax {
			continue
		}
		c.Waiting[uint64(r.Lease)] = expected{Record: wire.AppendRecord(nil, r), Sent: c.now()}
		c.changed = true
	}
}

// Faults returns what the supplier should know.
func (c *Checker) Faults() (faults []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var overdue []uint64
	for lease, e := range c.Waiting {
		if e.Overdue != "" {
			overdue = append(overdue, lease)
		}
	}
	if len(overdue) > 0 {
		first := slices.Min(overdue)
		text := fmt.Sprintf("lease L%d has no valid receipt: %s", first, c.Waiting[first].Overdue)
		if len(overdue) > 1 {
			text += fmt.Sprintf("; %d more leases have none", len(overdue)-1)
		}
		faults = append(faults, text)
	}
	for _, f := range c.Findings {
		faults = append(faults, f.Text)
	}
	return faults
}

// Run checks once a minute until ctx ends.
func (c *Checker) Run(ctx context.Context, servers Servers) {
	for machine.Sleep(ctx, checkEvery) {
		c.Check(ctx, servers)
	}
	c.save()
}

// Check asks one server, another each time, for the receipts that are missing.
func (c *Checker) Check(ctx context.Context, servers Servers) {
	defer c.save()
	c.round++
	urls, leases := servers.Connected(), c.due()
	if len(urls) == 0 || len(leases) == 0 {
		return
	}
	log, err := pinned.Open(c.dir)
	if err != nil {
		c.delay(leases, err)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for group := range slices.Chunk(leases, receipt.NamesMax) {
		answer, err := servers.Receipts(ctx, urls[c.round%len(urls)], group, log.KnownSize())
		if err != nil && log.PolicyText() == nil {
			return // the servers may be of a release without receipts
		}
		if err == nil {
			err = c.judge(log, group, answer)
		}
		c.delay(group, err)
	}
}

// due forgets what is old, and returns the leases to ask for.
func (c *Checker) due() []uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := len(c.Waiting) + len(c.Findings)
	maps.DeleteFunc(c.Waiting, func(_ uint64, e expected) bool { return c.now().Sub(e.Sent) > keepFor })
	c.Findings = slices.DeleteFunc(c.Findings, func(f finding) bool { return c.now().Sub(f.At) > keepFor })
	c.changed = c.changed || len(c.Waiting)+len(c.Findings) < before
	return slices.Sorted(maps.Keys(c.Waiting))
}

// judge settles the leases that an answer has receipts of. Its error is why the others have none.
func (c *Checker) judge(log *pinned.Log, leases []uint64, answer *joulev1.Receipts) error {
	policy, err := log.Advance(answer.GetLog())
	if errors.Is(err, pinned.ErrNewLog) {
		c.find(err.Error())
		policy, err = log.Repin(answer.GetLog())
	}
	if errors.Is(err, pinned.ErrTwoHistories) {
		c.find(err.Error())
	}
	if err != nil {
		return err
	}
	why := errors.New("the servers' log doesn't have it")
	for _, missing := range answer.GetMissing() {
		if missing.GetReason() == joulev1.MissingReceipt_REASON_UNCONVERTED {
			why = errors.New("it isn't paid yet, since the cluster converts no charges to JOULE now")
		}
	}
	for _, item := range answer.GetItems() {
		text := receipt.Assemble(nil, []string{item}, answer.GetLog().GetCheckpoint())
		verified, err := receipt.Verify(text, policy)
		if err != nil {
			why = err
			continue
		}
		var lease uint64
		_, _ = fmt.Sscanf(verified.Documents[0].Name, "lease L%d", &lease) // there is no lease 0
		if slices.Contains(leases, lease) {
			c.settle(lease, verified.Documents[0].Lease, text)
		}
	}
	return why
}

// settle compares a valid receipt with the record that was sent, and keeps it if they differ.
func (c *Checker) settle(lease uint64, sealed *receipt.Lease, text []byte) {
	c.mu.Lock()
	e := c.Waiting[lease]
	delete(c.Waiting, lease)
	c.changed = true
	c.mu.Unlock()
	sent, err := wire.DecodeRecord(e.Record)
	if err != nil || sealed == nil {
		return
	}
	fault := c.compare(&sent, sealed)
	if fault == "" {
		return
	}
	path := filepath.Join(c.dir, fmt.Sprintf("L%d.receipt", lease))
	if err := os.WriteFile(path, text, 0o600); err != nil {
		c.log.Warn("a receipt can't be kept", "error", err)
	}
	c.find(fmt.Sprintf("lease L%d %s; see %s", lease, fault, path))
}

// compare returns "" if a lease was paid as its last record asks.
func (c *Checker) compare(sent *wire.Record, sealed *receipt.Lease) string {
	// The ledger pays for no more time than it has witnessed (rule U6), which takes a little off honest claims too.
	reported := sent.Active.WallMs
	allowed := 2000 + reported/100
	switch {
	case !c.key.Equal(sealed.HostKey):
		return "is sealed under another host's key"
	case sealed.Record != nil && sealed.Record.Final && sealed.Record.Hash != sent.Hash:
		return "is sealed with another final record than this host sent"
	case sealed.WallMs+allowed < reported:
		return fmt.Sprintf("was paid for %d of the %d ms that this host reported", sealed.WallMs, reported)
	case sealed.Undercharge:
		return fmt.Sprintf("was paid less than its usage costs (%d nUSD), since its customer's funds ran out", sealed.CostNUSD)
	case sealed.Record == nil || sealed.Record.Hash != sent.Hash:
		return "is sealed without the final record that this host sent"
	}
	return ""
}

func (c *Checker) find(text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.ContainsFunc(c.Findings, func(f finding) bool { return f.Text == text }) {
		return
	}
	c.log.Error("the check of receipts has found a fault", "fault", text)
	c.Findings = append(c.Findings, finding{Text: text, At: c.now()})
	c.Findings, c.changed = c.Findings[max(len(c.Findings)-findingsMax, 0):], true
}

// delay notes why leases still have no receipt, for those that are overdue.
func (c *Checker) delay(leases []uint64, why error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, lease := range leases {
		e, waiting := c.Waiting[lease]
		if !waiting || c.now().Sub(e.Sent) < overdueAfter {
			continue
		}
		if e.Overdue == "" {
			c.log.Error("a lease has no valid receipt", "lease", lease, "error", why)
		}
		e.Overdue = fmt.Sprintf("%.300s", why.Error())
		c.Waiting[lease], c.changed = e, true
	}
}

func (c *Checker) save() {
	c.mu.Lock()
	changed, copied := c.changed, state{Waiting: maps.Clone(c.Waiting), Findings: slices.Clone(c.Findings)}
	c.changed = false
	c.mu.Unlock()
	if !changed {
		return
	}
	if err := errors.Join(os.MkdirAll(c.dir, 0o700), statefile.Write(filepath.Join(c.dir, stateFile), copied)); err != nil {
		c.log.Warn("the leases that wait for their receipts can't be saved", "error", err)
	}
}
