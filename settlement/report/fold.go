package report

import (
	"cmp"
	"strings"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/wire"
)

// folder adds the journal's blocks to a batch.
type folder struct {
	*batch
	stored *table

	// What an entry says about the transfer that follows it in the same block.
	ended        ledger.WithdrawalID
	paidForStake int64
}

func (f *folder) foldBlock(b *wire.Block) {
	f.last = DayOf(b.Time)
	if f.block == 0 {
		f.first = f.last
	}
	for i := range b.Entries {
		switch e := &b.Entries[i]; {
		case e.Kind == ledger.EntryUsage:
			f.usage(e.Usage)
		case e.Kind != ledger.EntryTransfer:
			f.fact(e.Fact)
		case e.Transfer.Lease != 0:
			f.transfer(&e.Transfer)
		default:
			f.payment(e)
		}
	}
	f.block, f.digest = b.Seq, b.Digest
}

func (f *folder) record(key []byte) *value {
	v, ok := f.records[string(key)]
	if !ok {
		v = f.stored.must(key)
	}
	return (*value)(&v)
}

func (f *folder) account(id ledger.AccountID) string { return f.record(idKey(tagAccount, id)).text() }

// lease returns a lease whose sums are those of the block's day.
func (f *folder) lease(id ledger.LeaseID) *lease {
	l := f.leases[id]
	if l == nil {
		l = decodeLease(f.stored.must(idKey(tagLease, id)))
		f.leases[id] = l
	}
	if l.sums == nil || l.day != f.last {
		l.day, l.sums = f.last, f.cells.at(cell{f.last, l.Group})
	}
	return l
}

func (f *folder) fact(fact ledger.Fact) {
	switch v := fact.(type) {
	case *ledger.AccountOpened:
		f.records.put(idKey(tagAccount, v.ID), appendText(nil, v.Name))
	case *ledger.CustomerCreated:
		f.name(Name{Of: ByCustomer, Text: v.Name})
	case *ledger.SupplierCreated:
		f.name(Name{Of: BySupplier, Text: v.Name})
	case *ledger.HostEnrolled:
		f.records.put(idKey(tagHost, v.ID), appendUints(nil, uint64(v.Supplier)))
		f.name(Name{Of: ByHost, Text: v.Name, Owner: uint32(v.Supplier)})
	case *ledger.WithdrawalRequested:
		f.records.put(idKey(tagWithdrawal, v.ID), appendUints(nil, uint64(v.Account)))
	case *ledger.WithdrawalEnded:
		f.ended = v.ID
	case *ledger.LeaseOpened:
		f.opened(v)
	case *ledger.MemberJoined:
		f.lease(v.Lease).standbyPercent = int64(v.StandbyPercent)
	case *ledger.ExtraAgreed:
		l := f.lease(v.Lease)
		l.prices = ledger.PricesOf(l.prices).With(v.Prices)
	case *ledger.ExtraUsage:
		f.lease(v.Lease).use(dimension.Core, v.Billed[:], v.Standby[:])
	}
}

func (f *folder) opened(o *ledger.LeaseOpened) {
	// Earlier releases stored each run as a job of its own. The copy lets go of the block's texts.
	job := strings.Clone(cmp.Or(nomad.ParentOf(o.Job), o.Job))
	supplier := ledger.SupplierID(f.record(idKey(tagHost, o.Host)).uint())
	f.leases[o.ID] = &lease{Group: Group{Customer: o.Customer, Job: job, Supplier: supplier, Host: o.Host},
		payIn: o.PayIn, feePPM: int64(o.FeePPM), prices: o.Prices.Vector()}
	f.lease(o.ID).sums.Leases++
	f.name(Name{Of: ByJob, Text: job, Owner: uint32(o.Customer)})
	f.records.put(appendUints(allocKey(o.Alloc), uint64(o.ID)), nil)
	f.records.put(jobLeaseKey(o.Customer, o.Job, o.ID), nil)
}

func (f *folder) usage(u *ledger.Usage) {
	l, billed, standby := f.lease(u.Lease), u.Billed.Vector(), u.Standby.Vector()
	l.use(0, billed[:dimension.Core], standby[:dimension.Core])
	if l.payIn == ledger.JOULE { // no transfer has its charge in USD
		l.charge(l.cost() - l.charged)
	}
}

func (f *folder) transfer(t *ledger.Transfer) {
	switch t.Reason {
	case ledger.ReasonCharge, ledger.ReasonAccrue, ledger.ReasonPay, ledger.ReasonFee:
		l := f.lease(t.Lease)
		switch {
		case t.Currency == ledger.USD:
			l.charge(t.Amount)
		case t.Reason == ledger.ReasonFee:
			l.sums.FeeNJ += t.Amount
		default:
			l.sums.PaidNJ += t.Amount
		}
		if l.payIn == ledger.JOULE {
			l.sums.ChargedNJ += t.Amount
			l.chargedNJ += t.Amount
		}
	case ledger.ReasonCorrect:
		f.correct(t, t.Credit, t.Amount)
		f.correct(t, t.Debit, -t.Amount)
	}
}

// correct counts what one side of a correction gained.
func (f *folder) correct(t *ledger.Transfer, account ledger.AccountID, gained int64) {
	l := f.lease(t.Lease)
	s := l.sums
	switch kind, _, _ := strings.Cut(f.account(account), "/"); {
	case kind == "supplier":
		s.TakenBackNJ -= gained
	case kind == "customer" && t.Currency == ledger.USD:
		s.RefundedNUSD += gained
	case kind == "customer":
		s.RefundedNJ += gained
		s.RefundedNJValue += l.valueOf(gained)
	}
}
