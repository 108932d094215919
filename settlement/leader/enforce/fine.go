package enforce

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/joulecloud/joule/settlement/ledger"
)

// offencesPerRound is how many offences are looked at in one round.
const offencesPerRound = 1000

// plan is what a fine for an offence would come to.
type plan struct {
	offence ledger.Offence
	plan    ledger.FinePlan
	name    string // of the supplier
}

// fines issues the fines for what the ledger has evidence of. The key comes from
// the offence, so that it is fined once whichever server leads.
func (e *Enforcer) fines(ctx context.Context) error {
	var due []plan
	err := e.d.Node.Read(ctx, func(l *ledger.Ledger) error {
		if st := l.Policy().Stake; st.BasePerHost == 0 && st.FactorPPM == 0 && l.OffenceCount() >= e.next {
			e.once(ctx, slog.LevelWarn, nothingRequired)
			return nil
		}
		for n := e.next; n <= l.OffenceCount() && len(due) < offencesPerRound; n++ {
			o, kept := l.OffenceByNumber(n)
			if !kept { // its evidence was void
				if n == e.next {
					e.next++
				}
				continue
			}
			p, err := l.SimulateFine(l.Now(), caseOf(&o), false)
			if n == e.next && (o.Fine != 0 || void(l, &o)) {
				e.next++
			}
			switch {
			case o.Fine != 0:
			case err != nil:
				e.once(ctx, slog.LevelInfo, "an offence is not fined", slog.Uint64("lease", uint64(o.Lease)), slog.String("reason", o.Reason.String()),
					slog.String("why", err.Error()))
			case p.Required == 0:
				// A fine is a share of it: it would be nothing, and use the evidence up.
				e.once(ctx, slog.LevelWarn, nothingRequired)
			default:
				s, _ := l.SupplierByID(p.Supplier)
				due = append(due, plan{o, p, s.Name})
			}
		}
		return nil
	})
	errs := []error{err}
	for _, p := range due {
		errs = append(errs, e.fine(ctx, &p))
	}
	return errors.Join(errs...)
}

const nothingRequired = "offences wait to be fined, for no stake is required and a fine is a share of that: set it with `joule policy stake`"

// void says whether an offence's evidence is too old to be fined ever (rule F2).
func void(l *ledger.Ledger, o *ledger.Offence) bool {
	return uint64(l.Now()-o.At) > l.Policy().Stake.UnbondMs+dayMs
}

const dayMs = 86_400_000

func caseOf(o *ledger.Offence) *ledger.FineCase {
	return &ledger.FineCase{Lease: o.Lease, Reason: o.Reason, Evidence: []ledger.Evidence{o.Evidence}}
}

// simulateLost logs what the fine for a lost host would come to, before its lease is
// closed in a way that is no evidence.
func (e *Enforcer) simulateLost(ctx context.Context, lease ledger.LeaseID, attrs []slog.Attr) error {
	return e.d.Node.Read(ctx, func(l *ledger.Ledger) error {
		// Any entry stands for the one that would be the evidence: the amount doesn't hang on it.
		c := &ledger.FineCase{Lease: lease, Reason: ledger.FineHostLost, Evidence: []ledger.Evidence{{Entry: l.EntryCount()}}}
		p, err := l.SimulateFine(l.Now(), c, true)
		switch {
		case err != nil:
			attrs = append(attrs, slog.String("why", err.Error()))
			e.once(ctx, slog.LevelWarn, "SIMULATED: a host is lost, and not fined", attrs...)
		case p.Required == 0:
			e.once(ctx, slog.LevelWarn, nothingRequired)
		default:
			e.once(ctx, slog.LevelWarn, "SIMULATED: a host is lost, and its supplier would be fined", append(attrs, amounts(&p)...)...)
		}
		return nil
	})
}

func amounts(p *ledger.FinePlan) []slog.Attr {
	return []slog.Attr{slog.Int64("fine_nj", int64(p.Amount)), slog.Int64("taken_nj", int64(p.Taken())),
		slog.Int64("remedy_nj", int64(p.Remedy)), slog.Uint64("prior", uint64(p.Prior))}
}

func (e *Enforcer) fine(ctx context.Context, p *plan) error {
	attrs := []slog.Attr{slog.String("supplier", p.name), slog.String("reason", p.plan.Reason.String()),
		slog.Uint64("lease", uint64(p.plan.Lease)), slog.Uint64("evidence", p.offence.Evidence.Entry)}
	attrs = append(attrs, amounts(&p.plan)...)
	if e.cfg.Mode == Simulate {
		e.once(ctx, slog.LevelWarn, "SIMULATED: an offence would be fined", attrs...)
		return nil
	}
	res, err := e.d.Node.Submit(ctx, ledger.Envelope{Key: fmt.Sprintf("enforce/fine/%d/%d", p.offence.Lease, p.offence.Reason),
		Command: &ledger.IssueFine{FineCase: *caseOf(&p.offence)}})
	if err == nil {
		err = res.Err()
	}
	if err != nil {
		return fmt.Errorf("fine for %s on lease %d: %w", p.plan.Reason, p.plan.Lease, err)
	}
	e.log.LogAttrs(ctx, slog.LevelWarn, "an offence is fined", append(attrs, slog.Uint64("fine", res.ID))...)
	return nil
}
