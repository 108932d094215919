// Package seal derives the log of receipts from the journal. Documents are what became final. A
// seal commits to the documents since the seal before, and seals are the leaves of the log.
//
// The same blocks always give the same log, on every server and in every release. Customers and
// witnesses hold its roots, so a change must never alter what existing blocks give: see
// TestRootsNeverChange. Facts that this package doesn't know are passed over.
package seal

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/gob"
	"fmt"
	"slices"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

const (
	minuteMs = 60_000
	dayMs    = 24 * 60 * minuteMs
)

// CheckpointFile is where a server keeps the last checkpoint that a majority has signed, beside its journal.
const CheckpointFile = "receipts.checkpoint"

// Document is one thing that became final.
type Document struct {
	Name   string
	Day    string
	Owners []string // see receipt.Document.BelongsTo
	Text   []byte
}

// Sealed is a new leaf of the log.
type Sealed struct {
	Index          int64
	Text           []byte
	Documents      []Document
	DocumentHashes Hashes      // all stored hashes of the documents' tree
	LogHashes      []tlog.Hash // those that this leaf adds to the log, from tlog.StoredHashIndex(0, Index) on
	Log            torchwood.Checkpoint
}

// Hashes is a tree's stored hashes, one after the other.
type Hashes []byte

// ReadHashes implements tlog.HashReader.
func (h Hashes) ReadHashes(indexes []int64) ([]tlog.Hash, error) {
	out := make([]tlog.Hash, len(indexes))
	for i, index := range indexes {
		if (index+1)*tlog.HashSize > int64(len(h)) {
			return nil, fmt.Errorf("a seal has no hash %d", index)
		}
		out[i] = tlog.Hash(h[index*tlog.HashSize:])
	}
	return out, nil
}

// edge has the stored hashes that the log needs to grow.
type edge map[int64]tlog.Hash

func (e edge) ReadHashes(indexes []int64) ([]tlog.Hash, error) {
	out := make([]tlog.Hash, len(indexes))
	for i, index := range indexes {
		out[i] = e[index]
	}
	return out, nil
}

// Sealer follows one journal from its first block. It is not safe for concurrent use.
type Sealer struct {
	state
	sealed []Sealed // by the current block
	ending []*lease // that the current block has closed, or paid after their end
	recent *lease   // of the last entry, which the next one is mostly about
}

// state is what Save writes. Its fields are exported for package gob.
type state struct {
	Block  uint64
	Digest ledger.Digest
	Time   ledger.Time
	Secret [32]byte // only those who have the whole journal can compute it

	Origin  string
	Tree    tlog.Tree
	Edge    edge
	Pending []Document

	Customers   map[ledger.CustomerID]string
	Suppliers   map[ledger.SupplierID]string
	Hosts       map[ledger.HostID]ledger.HostEnrolled
	Rates       map[ledger.RateID]int64
	Leases      map[ledger.LeaseID]*lease // that aren't final
	Withdrawals map[ledger.WithdrawalID]ledger.WithdrawalRequested
	Fines       map[ledger.FineID]ledger.FinePlan
	Invoices    map[string][]uint64 // in force, by customer and month
	LastInvoice uint64

	Accounts    map[ledger.AccountID]*account // of parties
	Parties     map[string]*party
	DayActive   bool // somebody gets a statement at the day's end
	MonthActive bool // and at the month's
}

// New returns a Sealer for an empty journal.
func New() *Sealer {
	empty := sha256.Sum256(nil)
	return &Sealer{state: state{
		Tree: tlog.Tree{Hash: empty}, Edge: edge{},
		Customers: map[ledger.CustomerID]string{}, Suppliers: map[ledger.SupplierID]string{}, Hosts: map[ledger.HostID]ledger.HostEnrolled{},
		Rates: map[ledger.RateID]int64{}, Leases: map[ledger.LeaseID]*lease{}, Withdrawals: map[ledger.WithdrawalID]ledger.WithdrawalRequested{},
		Fines: map[ledger.FineID]ledger.FinePlan{}, Invoices: map[string][]uint64{},
		Accounts: map[ledger.AccountID]*account{}, Parties: map[string]*party{},
	}}
}

// Save returns the state, for Load of the same release.
func (s *Sealer) Save() ([]byte, error) {
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(&s.state)
	return b.Bytes(), err
}

// Load is the inverse of Save.
func Load(saved []byte) (*Sealer, error) {
	s := New()
	return s, gob.NewDecoder(bytes.NewReader(saved)).Decode(&s.state)
}

// Position returns the last block that was added.
func (s *Sealer) Position() (uint64, ledger.Digest) { return s.Block, s.Digest }

// Log returns the log's name, size and root. The name is "" before the first block.
func (s *Sealer) Log() torchwood.Checkpoint {
	return torchwood.Checkpoint{Origin: s.Origin, Tree: s.Tree}
}

// Due returns the time from which any further block makes a seal; false if nothing waits for one.
func (s *Sealer) Due() (ledger.Time, bool) {
	switch {
	case len(s.Pending) > 0:
		return (s.Time/minuteMs + 1) * minuteMs, true
	case s.DayActive:
		return (s.Time/dayMs + 1) * dayMs, true
	case s.MonthActive:
		return nextMonth(s.Time), true
	}
	return 0, false
}

// Unsealed returns the documents that wait for the next seal. The caller may not change them.
func (s *Sealer) Unsealed() []Document { return s.Pending }

// Add takes the next block, which it doesn't keep, and returns the seals that it makes. There is one
// before the first block of a minute and one after a Tick, if documents wait.
func (s *Sealer) Add(b *wire.Block) []Sealed {
	s.sealed = nil
	if s.Block > 0 && b.Time/dayMs > s.Time/dayMs {
		s.endDay(b.Time)
	}
	if b.Time/minuteMs > s.Time/minuteMs {
		s.seal()
	}
	s.Block, s.Digest, s.Time = b.Seq, b.Digest, b.Time
	s.stir(b)
	if s.Origin == "" {
		s.Origin = originOf(b.Digest)
	}
	for i := range b.Entries {
		s.entry(&b.Entries[i])
	}
	tick := false
	for i := range min(len(b.Envelopes), len(b.Results)) {
		s.command(b.Envelopes[i].Command, &b.Results[i])
		tick = tick || b.Envelopes[i].Command.Kind() == ledger.KindTick
	}
	s.finishLeases()
	if tick {
		s.seal()
	}
	return s.sealed
}

// stir mixes a block into the secret. Customers see some digests, but neither all of them nor others' keys.
func (s *Sealer) stir(b *wire.Block) {
	input := slices.Concat(s.Secret[:], b.Digest[:])
	for i := range b.Envelopes {
		input = append(input, b.Envelopes[i].Key...)
	}
	s.Secret = sha256.Sum256(input)
}

// originOf names the log that begins at a block.
func originOf(digest ledger.Digest) string {
	sum := sha256.Sum256(append([]byte("joule log\n"), digest[:]...))
	return fmt.Sprintf("joule/%x", sum[:8])
}

func (s *Sealer) entry(e *ledger.Entry) {
	switch e.Kind {
	case ledger.EntryTransfer:
		s.transfer(e)
	case ledger.EntryUsage:
		if l := s.lease(e.Usage.Lease); l != nil {
			l.Record, l.Billed, l.Standby = e.Usage.Seq, e.Usage.Billed, e.Usage.Standby
		}
	default:
		s.nameFact(e.Fact)
		s.leaseFact(e.Fact)
		s.paymentFact(e.Fact)
	}
}

// ratesKept is how many exchange rates are remembered. Only the newest converts.
const ratesKept = 64

func (s *Sealer) nameFact(fact ledger.Fact) {
	switch f := fact.(type) {
	case *ledger.AccountOpened:
		s.openAccount(f)
	case *ledger.CustomerCreated:
		s.Customers[f.ID] = receipt.Escape(f.Name, receipt.NameMax)
	case *ledger.SupplierCreated:
		s.Suppliers[f.ID] = receipt.Escape(f.Name, receipt.NameMax)
	case *ledger.HostEnrolled:
		s.Hosts[f.ID] = ledger.HostEnrolled{Name: receipt.Escape(f.Name, receipt.NameMax), Supplier: f.Supplier, PublicKey: f.PublicKey}
	case *ledger.RateSet:
		s.addRate(f.ID, f.NUSDPerJoule)
	case *ledger.RateProposed:
		s.addRate(f.ID, f.NUSDPerJoule)
	case *ledger.Recovery:
		s.restore(f)
	}
}

func (s *Sealer) addRate(id ledger.RateID, nusd ledger.NUSD) {
	s.Rates[id] = int64(nusd)
	delete(s.Rates, id-ratesKept)
}

// restore begins a new log, since the old one may have had seals that this history lacks. The new
// log keeps the leaves so far, and its next leaf names the old log.
func (s *Sealer) restore(f *ledger.Recovery) {
	d := s.draft(fmt.Sprint("restore ", s.Block), dayOf(s.Time))
	d.line("previous", s.Origin, s.Tree.N, s.Tree.Hash)
	d.line("kept-until", timeOf(f.Since))
	d.line("restored", timeOf(f.At))
	s.Origin = originOf(s.Digest)
	d.line("log", s.Origin)
	s.issue(d)
	s.seal()
}

// draft begins a document. Its salt keeps those who see only its hash from guessing its content.
func (s *Sealer) draft(name, day string, parties ...string) *Document {
	mac := hmac.New(sha256.New, s.Secret[:])
	mac.Write([]byte(name))
	d := &Document{Name: name, Day: day, Owners: parties}
	d.line(name)
	d.line("salt", base64.StdEncoding.EncodeToString(mac.Sum(nil)[:18]))
	d.line("day", day)
	for _, party := range parties {
		d.Text = append(d.Text, bytes.Replace([]byte(party), []byte("/"), []byte(" "), 1)...)
		d.Text = append(d.Text, '\n')
	}
	return d
}

func (d *Document) line(values ...any) { d.Text = fmt.Appendln(d.Text, values...) }

// issue queues a document for the next seal, and lists it in its parties' statements.
func (s *Sealer) issue(d *Document) {
	s.Pending = append(s.Pending, *d)
	for _, owner := range d.Owners {
		if p := s.Parties[owner]; p != nil {
			p.Lines = fmt.Appendln(p.Lines, "document", d.Name, tlog.RecordHash(d.Text))
			s.DayActive = true
		}
	}
}

// seal adds the pending documents to the log, if there are any. Neither of its hash readers can fail.
func (s *Sealer) seal() {
	if len(s.Pending) == 0 {
		return
	}
	made := Sealed{Index: s.Tree.N, Documents: s.Pending}
	for i, d := range made.Documents {
		hashes, _ := tlog.StoredHashes(int64(i), d.Text, made.DocumentHashes)
		for _, hash := range hashes {
			made.DocumentHashes = append(made.DocumentHashes, hash[:]...)
		}
	}
	leaf := receipt.Seal{Time: timeOf(s.Time), Block: s.Block, Digest: s.Digest, Documents: tlog.Tree{N: int64(len(made.Documents))}}
	leaf.Documents.Hash, _ = tlog.TreeHash(leaf.Documents.N, made.DocumentHashes)
	made.Text = leaf.Text()

	made.LogHashes, _ = tlog.StoredHashes(made.Index, made.Text, s.Edge)
	for i, hash := range made.LogHashes {
		s.Edge[tlog.StoredHashIndex(0, made.Index)+int64(i)] = hash
	}
	s.Tree.N++
	s.Tree.Hash, _ = tlog.TreeHash(s.Tree.N, s.Edge)
	needed := edge{}
	for _, index := range torchwood.RightEdge(s.Tree.N) {
		needed[index] = s.Edge[index]
	}
	s.Edge, s.Pending = needed, nil
	made.Log = s.Log()
	s.sealed = append(s.sealed, made)
}

func utc(t ledger.Time) time.Time { return time.UnixMilli(int64(t)).UTC() }

func timeOf(t ledger.Time) string { return utc(t).Format(receipt.TimeLayout) }

func dayOf(t ledger.Time) string { return utc(t).Format(time.DateOnly) }

func monthOf(t ledger.Time) string { return utc(t).Format("2006-01") }

// nextMonth returns the end of the month that t is in.
func nextMonth(t ledger.Time) ledger.Time {
	year, month, _ := utc(t).Date()
	return ledger.Time(time.Date(year, month+1, 1, 0, 0, 0, 0, time.UTC).UnixMilli())
}

// word returns the name of a code, counted from 1. The lists of names are part of the format, so
// they never grow: a newer code is written as its number.
func word[N ~uint8](code N, names ...string) string {
	if code >= 1 && int(code) <= len(names) {
		return names[code-1]
	}
	return fmt.Sprint(uint8(code))
}

func currencyOf(c ledger.Currency) string { return word(c, "USD", "JOULE") }
