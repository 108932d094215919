package server

import (
	"context"
	"fmt"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/bill"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
)

// ExplainLease implements SettlementServiceHandler.
func (s *Server) ExplainLease(ctx context.Context, r *joulev1.ExplainLeaseRequest) (*joulev1.ExplainLeaseResponse, error) {
	limit, err := pageSize(r.PageSize)
	if err != nil {
		return nil, err
	}
	id := ledger.LeaseID(r.LeaseId)
	view, err := s.anyLease(ctx, id)
	if err != nil {
		return nil, err
	}
	folded, _, err := s.fold(ctx, s.history.Condense, []ledger.LeaseID{id}, 0)
	if err != nil {
		return nil, err
	}
	entries, err := s.history.EntriesOfLease(ctx, id, journal.Range{After: r.AfterSeq, Limit: limit + 1})
	if err != nil {
		return nil, fmt.Errorf("read the journal of lease L%d: %w", id, err)
	}
	out := &joulev1.ExplainLeaseResponse{}
	if len(entries) > limit {
		entries, out.More = entries[:limit], true
	}
	lines := folded[0].Lines()
	for _, line := range lines {
		out.Cost = append(out.Cost, &joulev1.CostLine{
			Dimension: line.Dimension, Quantity: line.Quantity, Unit: line.Unit,
			PriceNusdPerHour: int64(line.Price), Arithmetic: line.Arithmetic, Nusd: bill.Decimal(line.NUSD)})
	}
	exact := bill.Cost(lines)
	out.ExactNusd = exact.RatString()
	out.RecomputedNusd = bill.Floor(exact).String()
	if view.Resources.GPUs > 0 {
		if last, ok, err := s.history.LastRecord(ctx, id); err != nil {
			return nil, fmt.Errorf("read the last record of lease L%d: %w", id, err)
		} else if ok {
			out.GpuUse = &joulev1.GPUUse{BusyMs: last.GPUBusyMs, EnergyMj: last.GPUEnergyMJ}
		}
	}
	used := []ledger.RateID{view.LastRate}
	for _, c := range folded[0].Conversions {
		used = append(used, c.Rate)
	}
	rates, err := s.rates(ctx, used)
	if err != nil {
		return nil, err
	}
	return out, s.node.Read(ctx, func(l *ledger.Ledger) error {
		n := names{l}
		out.Lease = n.folded(&view, folded[0])
		out.Lease.RateNusdPerJoule = int64(rates[view.LastRate].NUSDPerJoule)
		for _, c := range folded[0].Conversions {
			rate := rates[c.Rate]
			out.Conversions = append(out.Conversions, &joulev1.Conversion{
				RateId: uint32(c.Rate), RateNusdPerJoule: int64(rate.NUSDPerJoule), ChargedNusd: int64(c.USD),
				PaidNj: int64(c.PaidNJ), FeeNj: int64(c.FeeNJ), Arithmetic: bill.JouleArithmetic(c, rate.NUSDPerJoule)})
		}
		for i := range entries {
			out.Entries = append(out.Entries, n.entry(&entries[i]))
		}
		return nil
	})
}

func knownLease(l *ledger.Ledger, id ledger.LeaseID) (ledger.Lease, error) {
	v, ok := l.Lease(id)
	if !ok {
		return v, notFound("lease L%d", id)
	}
	return v, nil
}

// condense is one of the journal's two ways to condense leases.
type condense func(ctx context.Context, leases []ledger.LeaseID, before ledger.Time) (*journal.Condensed, error)

// fold reads the leases' history as of one moment: now, or just before a time. A
// lease that was opened later has no opening in it.
func (s *Server) fold(ctx context.Context, read condense, ids []ledger.LeaseID, before ledger.Time) ([]*bill.Lease, *journal.Condensed, error) {
	con, err := read(ctx, ids, before)
	if err != nil {
		return nil, nil, fmt.Errorf("read the journal of %d leases: %w", len(ids), err)
	}
	out := make([]*bill.Lease, len(ids))
	for i, id := range ids {
		if out[i], err = bill.Fold(con.Leases[i]); err != nil {
			return nil, nil, fmt.Errorf("fold the journal of lease L%d: %w", id, err)
		}
		if out[i].Opened == nil && before == 0 {
			return nil, nil, fmt.Errorf("the journal has no opening of lease L%d", id)
		}
	}
	return out, con, nil
}

// folded is a lease as the journal has it.
func (n names) folded(v *ledger.Lease, f *bill.Lease) *joulev1.Lease {
	out := n.lease(v)
	out.Billed, out.Refused = joulev1.NewTotals(f.Usage.Billed.With(f.ExtraUsage.Billed)), joulev1.NewTotals(f.Usage.Refused.With(f.ExtraUsage.Refused))
	out.Standby = totalsIfAny(f.Usage.Standby.With(f.ExtraUsage.Standby))
	out.Bounds, out.Quality = boundNames(f.Usage.Bounds), qualityNames(f.Usage.Quality)
	out.PaidNj, out.FeeNj = int64(f.PaidNJ), int64(f.FeeNJ)
	out.UnconvertedNusd, out.LastSeq = int64(f.Accrued), f.Usage.Seq
	out.Refunded, out.RemedyNj = f.Refunded, unlessZero(int64(f.RemedyNJ))
	if f.Opened.PayIn == ledger.USD {
		out.ChargedNusd = f.Charged
	}
	if f.Closed != nil {
		out.State, out.Reason, out.ClosedUnixMs = "closed", closeReasonName(f.Closed.Reason), int64(f.ClosedAt)
	}
	return out
}
