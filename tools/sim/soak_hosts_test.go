package sim

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// checkpoint is how often a host reads its meters.
const checkpoint = 2 * time.Second

// provisionalMax is the longest that a server lets a lease's records be provisional.
const provisionalMax = 4 * checkpoint

func (s *soak) openForBusiness() {
	s.submit(&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD})
	s.submit(&ledger.CreateSupplier{Name: "lab"})
	s.submit(&ledger.SetRate{NUSDPerJoule: 50_000_001})
	s.submit(&ledger.SetPolicy{FeePPM: 50_000, SliceMs: 60_000})
	s.submit(&ledger.Mint{Amount: 100_000_000 * dollar, Ref: "first"})
	s.submit(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1_000_000 * dollar, Ref: "first"})
}

// soakHost runs one task after another, and sends signed records as far apart as the ledger allows.
type soakHost struct {
	*soak
	id   ledger.HostID
	name string
	key  ed25519.PrivateKey
}

func (s *soak) enroll(id int) *soakHost {
	public, key, err := ed25519.GenerateKey(nil)
	s.must(err)
	h := &soakHost{s, ledger.HostID(id), fmt.Sprint("h", id), key}
	s.submit(&ledger.EnrollHost{Name: h.name, Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte(public)})
	s.submit(&ledger.SetOffer{Host: h.name, Prices: ledger.Prices{Base: dollar / 100, CPU: dollar / 50, Memory: dollar / 300}})
	return h
}

func (h *soakHost) work(ctx context.Context, shortest, longest, between time.Duration) {
	for i := 0; ctx.Err() == nil && !h.t.Failed(); i++ {
		res := h.submit(&ledger.OpenLease{Host: h.name, Namespace: "acme", Job: h.name, Group: "g", Task: "t", Alloc: fmt.Sprint(h.name, " ", i),
			Invocation: "1", Resources: ledger.Resources{MilliCores: 2000, MemoryMiB: 2048}})
		h.run(ctx, res.Lease.Lease, h.rng.between(shortest, longest), i%20 == 19)
		h.pause(ctx, between, between)
	}
}

// run runs a task that uses half of its cores, and checks that all it reported is billed.
func (h *soakHost) run(ctx context.Context, lease ledger.LeaseID, length time.Duration, dies bool) {
	start, wait := time.Now(), checkpoint
	var last ledger.Record
	for !last.Final && !h.t.Failed() {
		ends := !h.pause(ctx, wait, wait) || time.Since(start) >= length
		if ends && dies {
			h.submit(&ledger.CloseLease{Lease: lease, Reason: ledger.CloseHostLost})
			h.count("hosts lost")
			return
		}
		ms := uint64(time.Since(start).Milliseconds())
		cpu := last.Active.CPUMs + uint64(h.rng.n(1+2*int(ms-last.Active.WallMs)))
		last = ledger.Record{Lease: lease, Seq: last.Seq + 1, Epoch: 1, Prev: last.Hash, Known: ledger.KnownAll, Final: ends, Compact: h.upgraded(),
			Active: ledger.Totals{WallMs: ms, CPUMs: cpu, MemoryMiBMs: ms * 2048}}
		last.Hash = wire.HashRecord(wire.AppendRecord(nil, &last))
		batch := &ledger.UsageBatch{Host: h.id, Boot: [16]byte(h.key.Public().(ed25519.PublicKey)), Records: []ledger.Record{last}}
		copy(batch.Signature[:], ed25519.Sign(h.key, wire.BatchSigningBytes(wire.AppendBatch(nil, h.id, batch.Boot, batch.Records))))
		res := h.submit(batch).Records[0]
		if res.Stop != ledger.CloseNone || res.Status != ledger.RecordAccepted && res.Status != ledger.RecordRepeat {
			h.t.Errorf("a record: got %+v", res)
		}
		_, n := h.leader()
		wait = checkpoint
		_ = n.ReadHere(func(l *ledger.Ledger) { // as a server answers
			wait = max(wait, (time.Duration(l.RecordWaitMs(lease, last.Seq)) * time.Millisecond).Truncate(checkpoint))
			// Provisional records never reach the journal, so they aren't simulated.
			provisional := min(time.Duration(l.ProvisionalMs(lease, last.Seq))*time.Millisecond, provisionalMax)
			wait = max(wait, provisional.Truncate(checkpoint))
			if le, _ := l.Lease(lease); le.LastSeq == last.Seq && le.Billed != last.Active {
				h.t.Errorf("lease %d is billed %+v of %+v", lease, le.Billed, last.Active)
			}
		})
	}
}
