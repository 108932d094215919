package seal

import (
	"encoding/base64"
	"fmt"
	"math/big"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/settlement/bill"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// These bounds keep a lease's receipt under 4 kB.
const (
	nomadNameMax = 60
	ratesMax     = 4 // the last line takes all further exchange rates, as a range
)

// lease is the sum of a lease's entries so far.
type lease struct {
	ID               ledger.LeaseID
	Customer         ledger.CustomerID
	Host             ledger.HostID
	Job, Task, Alloc string
	Opened, Closed   ledger.Time
	Reason           ledger.CloseReason // CloseNone: it is open
	Pool             ledger.PoolID
	StandbyPercent   int64
	Prices           dimension.Prices
	FeePPM           uint32
	PayIn            ledger.Currency

	Record                    uint64 // the sequence of the last one that was accepted
	Billed, Standby           ledger.Totals
	ExtraBilled, ExtraStandby ledger.ExtraTotals

	// The last batch that had a record of this lease and nothing else.
	BatchRecord uint64
	Batch       []byte
	Signature   [64]byte

	Held, Accrued, Charged, Paid, Fee int64
	Rate                              ledger.RateID // of the last conversion
	Rates                             []conversion
	Moves                             []move // today's
}

// conversion is the nJ that were bought at exchange rates from Low to High.
type conversion struct{ Low, High, NJ int64 }

// move is what a party's account has gained.
type move struct {
	Account ledger.AccountID
	Amount  int64
}

// lease returns nil for a lease that is final.
func (s *Sealer) lease(id ledger.LeaseID) *lease {
	if s.recent == nil || s.recent.ID != id {
		s.recent = s.Leases[id]
	}
	return s.recent
}

// Unfinished returns the owners of a lease that isn't final, and whether it has ended.
func (s *Sealer) Unfinished(id ledger.LeaseID) (owners []string, ended bool) {
	l := s.Leases[id]
	if l == nil {
		return nil, false
	}
	return append(s.partiesOf(l), "host/"+s.Hosts[l.Host].Name), l.Reason != ledger.CloseNone
}

func (s *Sealer) partiesOf(l *lease) []string {
	return []string{"customer/" + s.Customers[l.Customer], "supplier/" + s.Suppliers[s.Hosts[l.Host].Supplier]}
}

func (s *Sealer) leaseFact(fact ledger.Fact) {
	switch f := fact.(type) {
	case *ledger.LeaseOpened:
		s.recent = &lease{ID: f.ID, Customer: f.Customer, Host: f.Host, Opened: s.Time, Prices: f.Prices.Vector(), FeePPM: f.FeePPM, PayIn: f.PayIn,
			Job: receipt.Escape(f.Job, nomadNameMax), Task: receipt.Escape(f.Task, nomadNameMax), Alloc: receipt.Escape(f.Alloc, nomadNameMax)}
		s.Leases[f.ID] = s.recent
	case *ledger.MemberJoined:
		if l := s.lease(f.Lease); l != nil {
			l.Pool, l.StandbyPercent = f.Pool, int64(f.StandbyPercent)
		}
	case *ledger.ExtraAgreed:
		if l := s.lease(f.Lease); l != nil {
			l.Prices = ledger.PricesOf(l.Prices).With(f.Prices)
		}
	case *ledger.ExtraUsage:
		if l := s.lease(f.Lease); l != nil {
			l.ExtraBilled, l.ExtraStandby = f.Billed, f.Standby
		}
	case *ledger.LeaseClosed:
		if l := s.lease(f.ID); l != nil {
			l.Closed, l.Reason = s.Time, f.Reason
			s.ending = append(s.ending, l)
		}
	}
}

// pay adds a transfer to a lease's sums. It reports false for one that is no part of the charge, such as a fine.
func (s *Sealer) pay(l *lease, t *ledger.Transfer) bool {
	var converted int64
	switch t.Reason {
	case ledger.ReasonHold:
		l.Held += t.Amount
	case ledger.ReasonRelease:
		l.Held -= t.Amount
	case ledger.ReasonAccrue:
		l.charge(t.Amount)
		l.Accrued += t.Amount
	case ledger.ReasonConvert:
		l.Accrued -= t.Amount
	case ledger.ReasonCharge:
		l.charge(t.Amount)
		if t.Currency == ledger.JOULE {
			l.Paid += t.Amount
			converted = t.Amount
		}
	case ledger.ReasonPay:
		l.Paid += t.Amount
		converted = t.Amount
	case ledger.ReasonFee:
		if l.PayIn == ledger.JOULE {
			l.charge(t.Amount)
		}
		l.Fee += t.Amount
		converted = t.Amount
	default:
		return false
	}
	if t.Rate != 0 && t.Rate != l.Rate {
		l.Rate = t.Rate
		l.useRate(s.Rates[t.Rate])
	}
	if len(l.Rates) > 0 {
		l.Rates[len(l.Rates)-1].NJ += converted
	}
	if l.Reason != ledger.CloseNone {
		s.ending = append(s.ending, l)
	}
	return true
}

func (l *lease) charge(amount int64) {
	l.Held -= amount
	l.Charged += amount
}

func (l *lease) useRate(rate int64) {
	n := len(l.Rates)
	if n == 0 || n < ratesMax && l.Rates[n-1].Low != rate {
		l.Rates = append(l.Rates, conversion{Low: rate, High: rate})
		return
	}
	last := &l.Rates[n-1]
	last.Low, last.High = min(last.Low, rate), max(last.High, rate)
}

func (l *lease) move(account ledger.AccountID, amount int64) {
	for i := range l.Moves {
		if l.Moves[i].Account == account {
			l.Moves[i].Amount += amount
			return
		}
	}
	l.Moves = append(l.Moves, move{account, amount})
}

// keepBatch remembers a batch that a receipt can show, because it says nothing about other leases.
func (s *Sealer) keepBatch(b *ledger.UsageBatch, res *ledger.Result) {
	if len(b.Records) != 1 || len(res.Records) != 1 || res.Records[0].Status != ledger.RecordAccepted {
		return
	}
	if l := s.lease(b.Records[0].Lease); l != nil {
		l.BatchRecord, l.Signature = b.Records[0].Seq, b.Signature
		l.Batch = wire.AppendBatch(l.Batch[:0], b.Host, b.Boot, b.Records)
	}
}

// finishLeases issues the documents of leases that have ended and are paid in full.
func (s *Sealer) finishLeases() {
	for _, l := range s.ending {
		if l.Held != 0 || l.Accrued != 0 || s.Leases[l.ID] != l {
			continue
		}
		s.listMoves(l)
		s.issue(s.leaseDocument(l))
		delete(s.Leases, l.ID)
	}
	s.ending, s.recent = nil, nil
}

func (s *Sealer) leaseDocument(l *lease) *Document {
	host := s.Hosts[l.Host]
	d := s.draft(fmt.Sprint("lease L", l.ID), dayOf(s.Time), s.partiesOf(l)...)
	d.Owners = append(d.Owners, "host/"+host.Name)
	d.line("host", host.Name, base64.StdEncoding.EncodeToString(host.PublicKey[:]))
	d.leaseLines(l)
	return d
}

// leaseLines adds what follows a lease's parties and host.
func (d *Document) leaseLines(l *lease) {
	encode := base64.StdEncoding.EncodeToString
	d.line("task", l.Job, l.Task, l.Alloc)
	d.line("opened", timeOf(l.Opened))
	d.line("closed", timeOf(l.Closed), word(l.Reason, "finished", "funds", "not-run", "operator", "host-lost", "finished"))
	cost := d.usage("usage", l.Billed.With(l.ExtraBilled), l.Prices)
	if l.Pool != 0 {
		prices := l.Prices
		for i := range prices {
			prices[i] = prices[i] * l.StandbyPercent / 100 // rule S3
		}
		d.line("pool", l.StandbyPercent)
		cost.Add(cost, d.usage("standby", l.Standby.With(l.ExtraStandby), prices))
	}
	d.line("cost", bill.Floor(cost))
	d.line("charged", l.Charged, currencyOf(l.PayIn))
	for _, c := range l.Rates {
		d.line("rate", c.Low, c.High, c.NJ)
	}
	d.line("fee-ppm", l.FeePPM)
	d.line("fee", l.Fee)
	d.line("paid", l.Paid)
	switch l.Record {
	case 0:
		d.line("signed", receipt.SignedNoUsage)
	case l.BatchRecord:
		d.line("signed", encode(l.Batch), encode(l.Signature[:]))
	default:
		d.line("signed", receipt.SignedWithheld)
	}
}

// usage adds a line for each dimension that has usage or a price, and returns their exact cost.
func (d *Document) usage(key string, totals dimension.Totals, prices dimension.Prices) *big.Rat {
	for i := range dimension.Table {
		if totals[i] != 0 || prices[i] != 0 {
			d.line(key, dimension.Table[i].Name, totals[i], prices[i])
		}
	}
	return bill.Cost(bill.Lines(prices, totals))
}
