package growth

import (
	"fmt"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// The customers, jobs and hosts that the reads ask for. All others only make the history long.
const (
	few     = "few"  // a customer with a few leases, long ago
	busy    = "busy" // one that has half of all leases
	batch   = "batch"
	monthly = "monthly" // a job of busy's with a few leases, long ago
	steady  = "steady"  // a customer whose few leases run all the time
	rare    = "rare"    // a host with a few leases, long ago
	others  = 20        // customers
	hosts   = 8
)

// together is how many leases are opened, used and closed at once.
const together = 16

const usd = 1_000_000_000

// prepare makes the parties.
func (w *world) prepare() {
	commands := []ledger.Command{&ledger.SetRate{NUSDPerJoule: 50_000_000}, &ledger.Mint{Amount: 1_000_000_000_000_000_000, Ref: "growth"}}
	customer := func(name string) {
		commands = append(commands, &ledger.CreateCustomer{Name: name, Namespace: name, PayIn: ledger.USD},
			&ledger.Deposit{Customer: name, Currency: ledger.USD, Amount: 1_000_000 * usd, Ref: "growth"})
	}
	host := func(n int, name string) {
		commands = append(commands, &ledger.CreateSupplier{Name: "of-" + name},
			&ledger.EnrollHost{Name: name, Supplier: "of-" + name, Class: ledger.ClassDatacenter, PublicKey: [32]byte{byte(n), 1}},
			&ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: 360_000, CPU: 40_000}})
	}
	customer(few)
	customer(busy)
	customer(steady)
	for i := range others {
		customer(fmt.Sprint("other-", i))
	}
	host(0, rare)
	for i := range hosts {
		host(i+1, fmt.Sprint("host-", i))
	}
	w.apply(commands...)
}

// running is an open lease, which has records.
type running struct {
	id   ledger.LeaseID
	host ledger.HostID
	seq  uint64
	last ledger.Hash
}

// record returns the lease's next usage record, which adds 900 ms.
func (r *running) record() ledger.Command {
	r.seq++
	rec := ledger.Record{Lease: r.id, Seq: r.seq, Epoch: 1, Prev: r.last, Known: ledger.KnownAll,
		Active: ledger.Totals{WallMs: 900 * r.seq, CPUMs: 700 * r.seq, MemoryMiBMs: 64 * 900 * r.seq}}
	rec.Hash = wire.HashRecord(wire.AppendRecord(nil, &rec))
	r.last = rec.Hash
	return &ledger.UsageBatch{Host: r.host, Records: []ledger.Record{rec}}
}

func (w *world) record(leases []running) {
	batches := make([]ledger.Command, len(leases))
	for i := range leases {
		batches[i] = leases[i].record()
	}
	w.apply(batches...)
}

// run opens leases, has each send two records, and closes them, or leaves them open.
func (w *world) run(leases []*ledger.OpenLease, end bool) []running {
	open := make([]ledger.Command, len(leases))
	for i, c := range leases {
		c.Group, c.Task, c.Invocation, c.Alloc = "group", "main", "i", fmt.Sprint("alloc-", w.seq, "-", i)
		c.Resources = ledger.Resources{MilliCores: 2000, MemoryMiB: 64}
		open[i] = c
	}
	ids := w.apply(open...)
	out := make([]running, len(ids))
	for i, id := range ids {
		host, _ := w.ledger.Host(leases[i].Host)
		out[i] = running{id: ledger.LeaseID(id), host: host.ID}
	}
	w.record(out)
	w.record(out)
	if !end {
		return out
	}
	closing := make([]ledger.Command, len(ids))
	for i := range out {
		closing[i] = &ledger.CloseLease{Lease: out[i].id, Reason: ledger.CloseFinished}
	}
	w.apply(closing...)
	return out
}

// begin creates the oldest leases, which the reads ask for, and returns those that stay open.
func (w *world) begin() (steadily []running) {
	for _, l := range []struct {
		customer, job, host string
		open                bool
	}{{few, batch, "host-0", false}, {busy, monthly, "host-1", false}, {"other-0", batch, rare, false}, {"other-1", "service", "host-2", true}, {steady, "service", "host-3", true}} {
		leases := make([]*ledger.OpenLease, together)
		for i := range leases {
			leases[i] = &ledger.OpenLease{Namespace: l.customer, Job: l.job, Host: l.host}
		}
		steadily = w.run(leases, !l.open)
	}
	return steadily
}

// fill makes a history of so many leases.
func (w *world) fill(to int) {
	w.prepare()
	steadily := w.begin()
	for n := int(w.ledger.LeaseCount()); n < to; n += together {
		leases := make([]*ledger.OpenLease, together)
		for i := range leases {
			customer := busy
			if i%2 == 0 {
				customer = fmt.Sprint("other-", (n+i)/2%others)
			}
			leases[i] = &ledger.OpenLease{Namespace: customer, Job: batch, Host: fmt.Sprint("host-", (n/together+i)%hosts)}
		}
		w.run(leases, true)
		w.record(steadily)
	}
	w.journal.Settle()
}
