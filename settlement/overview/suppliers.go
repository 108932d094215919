package overview

import (
	"context"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Suppliers returns a page of all suppliers, or the one that is named.
func (o *Overview) Suppliers(ctx context.Context, name string, page Page) (*joulev1.ListSuppliersResponse, error) {
	out := &joulev1.ListSuppliersResponse{}
	var ids []uint32
	var only ledger.Supplier
	if err := o.src.Node.Read(ctx, func(l *ledger.Ledger) error {
		if name == "" {
			ids, out.More = page.ids(1, uint32(l.SupplierCount()))
			return nil
		}
		only, _ = l.Supplier(name)
		if only.ID == 0 {
			return missing("supplier", name)
		}
		ids, _ = page.ids(uint32(only.ID), uint32(only.ID))
		return nil
	}); err != nil || len(ids) == 0 {
		return out, err
	}
	fleets := make([]fleet, len(ids))
	if err := o.eachHost(ctx, only.ID, 0, o.knownNodes(ctx), func(_ *ledger.Ledger, h *host) bool {
		if i := int(h.Supplier) - int(ids[0]); i >= 0 && i < len(fleets) {
			fleets[i].add(h)
		}
		return true
	}); err != nil {
		return nil, err
	}
	return out, each(ctx, o, ids, func(l *ledger.Ledger, id uint32) {
		s, _ := l.SupplierByID(ledger.SupplierID(id))
		stake, _ := l.Stake(s.ID)
		f := &fleets[id-ids[0]]
		out.Suppliers = append(out.Suppliers, &joulev1.SupplierSummary{Id: id, Name: s.Name, Hosts: f.condition(), OpenLeases: f.leases,
			BalanceNj: balance(l, "supplier/"+s.Name, ledger.JOULE),
			Stake: &joulev1.Stake{BondedNj: int64(stake.Bonded), UnbondingNj: int64(stake.Unbonding), RequiredNj: int64(stake.Required),
				Hosts: stake.Hosts, ExposureNusd: int64(stake.Exposure)}})
	})
}

// fleet counts hosts and their leases.
type fleet struct {
	states          [hostStates]int
	hosts, heard    int    // without retired ones
	leases, running uint32 // all that are open, and those on hosts that aren't silent
}

func (f *fleet) add(h *host) {
	f.states[h.state]++
	f.leases += h.OpenLeases
	if h.silent < silentAfter {
		f.running += h.OpenLeases
	}
	if !h.Retired {
		f.hosts++
		if h.heard && h.silent < silentAfter {
			f.heard++
		}
	}
}

func (f *fleet) condition() *joulev1.Condition {
	var parts []string
	worst := idle
	for state, n := range f.states[:hostRetired] {
		if words := &hostWords[state]; n > 0 {
			parts, worst = append(parts, count(n, words.one, words.many)), max(worst, words.severity)
		}
	}
	switch {
	case f.hosts == 0:
		parts = []string{"no hosts"}
	case worst == idle && f.states[hostWorks] > 0:
		worst = good
	case f.states[hostWorks]+f.states[hostReady] > 0:
		worst = min(worst, warning)
	}
	return condition(worst, join(", ", parts...), "", "")
}

func (f *fleet) summary() string {
	if f.hosts == 0 {
		return "No host is enrolled."
	}
	return number(f.heard) + " of " + count(f.hosts, "host", "hosts") + " online. " + tasksRun(f.running)
}

func tasksRun(n uint32) string {
	if n == 0 {
		return "No task runs."
	}
	return count(n, "task runs.", "tasks run.")
}
