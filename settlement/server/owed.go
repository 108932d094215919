package server

import (
	"context"
	"slices"
	"strings"

	"github.com/joulecloud/joule/settlement/ledger"
)

// owed is what suppliers have earned but not been paid yet, by account, and what the
// payment waits for.
type owed struct {
	nusd     map[ledger.AccountID]ledger.NUSD
	waitsFor string // "treasury" or "rate"; "": nobody waits
}

// owedTo is owed, but skips the work if none of the accounts is a supplier's.
func (s *Server) owedTo(ctx context.Context, accounts []ledger.Account) (*owed, error) {
	if slices.ContainsFunc(accounts, func(a ledger.Account) bool { return strings.HasPrefix(a.Name, "supplier/") }) {
		return s.owed(ctx)
	}
	return &owed{}, nil
}

// owed sums the unconverted charges of all leases by supplier. It releases the ledger's
// lock between batches.
func (s *Server) owed(ctx context.Context) (*owed, error) {
	out := &owed{nusd: map[ledger.AccountID]ledger.NUSD{}}
	var last ledger.LeaseID
	for more := true; more; {
		err := s.part(ctx, func(l *ledger.Ledger) error {
			for range leasesPerRead {
				o, ok := l.NextOwed(last)
				if !ok {
					more = false
					break
				}
				last = o.Lease
				out.nusd[o.Supplier] += o.NUSD
			}
			if last != 0 {
				out.waitsFor = "treasury"
				if r, _ := l.RateState(); r.Paused != ledger.PauseNone {
					out.waitsFor = "rate"
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}
