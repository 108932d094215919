package server

import (
	"context"
	"encoding/hex"
	"fmt"
	"math"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/bill"
	"github.com/joulecloud/joule/settlement/ledger"
)

// GetBill implements SettlementServiceHandler. A period's amounts are the difference
// between the journal at its end and at its beginning, so the bill never changes once the
// period is over.
func (s *Server) GetBill(ctx context.Context, r *joulev1.GetBillRequest) (*joulev1.GetBillResponse, error) {
	limit, err := pageSize(r.PageSize)
	if err != nil {
		return nil, err
	}
	from, to := ledger.Time(r.FromUnixMs), ledger.Time(r.ToUnixMs)
	if from < 0 || to < 0 || to != 0 && to <= from {
		return nil, invalid("from_unix_ms, to_unix_ms: want a time and a later one, got %d and %d", from, to)
	}
	// Skip pages whose leases all have nothing in the period: an empty page would look like the
	// end.
	for after := ledger.LeaseID(r.AfterId); ; {
		views, more, err := s.leasesToBill(ctx, r, after, limit)
		if err != nil {
			return nil, err
		}
		out, err := s.bill(ctx, r, views)
		if err != nil {
			return nil, err
		}
		out.More = more
		if !more || len(out.Leases) > 0 {
			return out, nil
		}
		after = views[len(views)-1].ID
	}
}

// bill is the bill of some leases.
func (s *Server) bill(ctx context.Context, r *joulev1.GetBillRequest, views []ledger.Lease) (*joulev1.GetBillResponse, error) {
	from, to := ledger.Time(r.FromUnixMs), ledger.Time(r.ToUnixMs)
	ids := make([]ledger.LeaseID, len(views))
	for i := range views {
		ids[i] = views[i].ID
	}
	folded, con, err := s.fold(ctx, s.history.Sums, ids, to)
	if err != nil {
		return nil, err
	}
	before := make([]*bill.Lease, len(ids))
	if from != 0 {
		if before, _, err = s.fold(ctx, s.history.Sums, ids, from); err != nil {
			return nil, err
		}
	}
	out := &joulev1.GetBillResponse{Customer: r.Customer,
		Proof: &joulev1.GetBillResponse_Proof{Digest: hex.EncodeToString(con.Digest[:]), Entries: con.Entries}}
	out.Proof.UsdSum, out.Proof.JouleSum = s.node.Sums()
	sums := map[string]*joulev1.SupplierSum{}
	err = s.node.Read(ctx, func(l *ledger.Ledger) error {
		for i := range views {
			if folded[i].Opened == nil {
				continue // opened after the period
			}
			p, err := names{l}.billLine(&views[i], before[i], folded[i], to != 0)
			if err != nil {
				return err
			}
			if p.isEmpty(from) {
				continue
			}
			addLease(out, sums, p)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return out, s.addOldRates(ctx, out.Leases)
}

// billedLease is a lease's line of a bill.
type billedLease struct {
	*joulev1.Lease
	recomputed int64 // its cost by the bill's own arithmetic, in nUSD
}

// isEmpty reports whether the lease was opened before from and has no usage, charge or
// refund since.
func (p *billedLease) isEmpty(from ledger.Time) bool {
	return p.OpenedUnixMs < int64(from) && p.ChargedNusd == 0 && p.PaidNj == 0 && p.Refunded == 0 && p.RemedyNj == nil && p.Billed.WallMs == 0
}

// billLine returns a lease's line for a period: its totals at the end (after) less those at
// the beginning (before, nil if there is none). ended says that the period has an end.
func (n names) billLine(v *ledger.Lease, before, after *bill.Lease, ended bool) (*billedLease, error) {
	cost := func(f *bill.Lease) (int64, error) {
		c := bill.Floor(bill.Cost(f.Lines()))
		if !c.IsInt64() {
			return 0, fmt.Errorf("lease L%d: its cost %s nUSD is beyond int64", v.ID, c)
		}
		return c.Int64(), nil
	}
	out := &billedLease{Lease: n.folded(v, after)}
	var err error
	if out.recomputed, err = cost(after); err != nil {
		return nil, err
	}
	if ended { // nothing of what came later
		out.Hold, out.RateId, out.RateNusdPerJoule = after.Held, 0, 0
		if k := len(after.Conversions); k > 0 {
			rate, _ := n.l.RateByID(after.Conversions[k-1].Rate)
			out.RateId, out.RateNusdPerJoule = uint32(after.Conversions[k-1].Rate), int64(rate.NUSDPerJoule)
		}
		if after.Closed == nil {
			out.State, out.Reason, out.ClosedUnixMs = "open", "", 0
		}
		if v.PayIn == ledger.JOULE { // the journal has its charges in JOULE alone
			out.ChargedNusd = out.recomputed
		}
	}
	if before == nil || before.Opened == nil {
		return out, nil
	}
	was := n.folded(v, before)
	if v.PayIn == ledger.JOULE {
		if was.ChargedNusd, err = cost(before); err != nil {
			return nil, err
		}
		out.ChargedNusd = max(out.ChargedNusd, was.ChargedNusd)
	}
	out.recomputed -= was.ChargedNusd
	out.ChargedNusd -= was.ChargedNusd
	out.PaidNj -= was.PaidNj
	out.FeeNj -= was.FeeNj
	out.Refunded -= was.Refunded
	out.RemedyNj = unlessZero(out.GetRemedyNj() - was.GetRemedyNj())
	out.Billed = subtract(out.Billed, was.Billed)
	if was.Standby != nil {
		out.Standby = subtract(out.Standby, was.Standby)
	}
	out.Refused = subtract(out.Refused, was.Refused)
	return out, nil
}

func subtract(t, earlier *joulev1.Totals) *joulev1.Totals {
	v := t.Vector()
	for i, n := range earlier.Vector() {
		v[i] -= n
	}
	return joulev1.NewTotals(v)
}

func addLease(out *joulev1.GetBillResponse, sums map[string]*joulev1.SupplierSum, lease *billedLease) {
	out.Leases = append(out.Leases, lease.Lease)
	out.ChargedNusd += lease.ChargedNusd
	out.PaidNj += lease.PaidNj
	out.FeeNj += lease.FeeNj
	if lease.PayIn == joulev1.Currency_CURRENCY_JOULE {
		out.RefundedNj += lease.Refunded
	} else {
		out.RefundedNusd += lease.Refunded
	}
	out.RemedyNj = unlessZero(out.GetRemedyNj() + lease.GetRemedyNj())
	out.Proof.RecomputedNusd += lease.recomputed
	sum := sums[lease.Supplier]
	if sum == nil {
		sum = &joulev1.SupplierSum{Supplier: lease.Supplier}
		sums[lease.Supplier] = sum
		out.Suppliers = append(out.Suppliers, sum)
	}
	sum.Leases++
	sum.WallMs += lease.Billed.WallMs
	sum.CpuMs += lease.Billed.CpuMs
	sum.ChargedNusd += lease.ChargedNusd
	sum.PaidNj += lease.PaidNj
	sum.FeeNj += lease.FeeNj
}

// remedyDelayMaxMs bounds the time from a fine's end to its remedy, which waits for the next Tick.
const remedyDelayMaxMs = 31 * 86_400_000

// leasesToBill returns a page of the leases that ran, or were corrected or refunded, in the period, and
// whether there are more. Leases paid in JOULE are always included, since their charge may
// wait for a rate beyond their end (rule M6).
func (s *Server) leasesToBill(ctx context.Context, r *joulev1.GetBillRequest, after ledger.LeaseID, limit int) (page []ledger.Lease, more bool, err error) {
	from, to := ledger.Time(r.FromUnixMs), ledger.Time(r.ToUnixMs)
	if to == 0 {
		to = math.MaxInt64
	}
	p := period{from: from, to: to}
	var ofOneJob bool
	corrected := map[ledger.LeaseID]bool{}
	err = s.node.Read(ctx, func(l *ledger.Ledger) error {
		c, ok := l.Customer(r.Customer)
		if !ok {
			return notFound("customer %q", r.Customer)
		}
		for id := l.CorrectionCount(); id > 0; id-- {
			if v, ok := l.Correction(id); ok && v.At >= from && v.At < to {
				corrected[v.Lease] = true
			} else if v.At < from {
				break
			}
		}
		for _, id := range l.RemediedLeases(c.ID, from-remedyDelayMaxMs, to) {
			corrected[id] = true
		}
		job, _ := l.JobByName(c.ID, r.Job)
		ofOneJob = r.Job != "" && (from == 0 || job.Leases < leasesPerRead)
		p.customer, p.lastForgotten = c.ID, l.LastForgotten()
		return nil
	})
	if err != nil {
		return nil, false, err
	}
	if p.before, err = s.leasesBefore(ctx, from); err != nil {
		return nil, false, err
	}
	if p.last, err = s.leasesBefore(ctx, to); err != nil {
		return nil, false, err
	}
	var list leaseList
	switch {
	case !ofOneJob:
		list = s.periodCandidates(p)
	case p.lastForgotten == 0:
		list = ofJobs(p.customer, r.Job)
	default:
		list = s.jobCandidates(p, r.Job)
	}
	list.skip = func(l *ledger.Ledger, id ledger.LeaseID) bool {
		return l.CustomerOf(id) != p.customer || l.ChargedForGoodBefore(id, from) && !corrected[id]
	}
	return s.leases(ctx, list, after, limit, func(v *ledger.Lease) bool {
		settled := v.PayIn != ledger.JOULE && v.Closed != 0 && v.Closed < from && !corrected[v.ID]
		return v.Customer == p.customer && !settled && ofJob(r.Job, v) && v.Opened < to
	})
}
