package server

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// extraChanges returns the extra prices that a request names.
func extraChanges(p *joulev1.Prices) (changes ledger.ExtraChanges) {
	prices := p.Vector()
	for i := range changes {
		changes[i].Set, changes[i].Price = p.Has(dimension.Core+i), ledger.NUSD(prices[dimension.Core+i])
	}
	return changes
}

// extraLimits returns a job's limits on the extra dimensions. It omits the usage limit of a
// dimension that the offer doesn't price: such a limit makes a command that older servers
// don't know, and existing jobs must start during a rolling upgrade.
func extraLimits(task *nomad.Task, offer ledger.ExtraPrices) (limits ledger.ExtraLimits) {
	for i := range limits {
		limits[i].MaxPrice = ledger.NUSD(task.MaxPrices[dimension.Core+i])
		if offer[i] != 0 {
			limits[i].MaxPerMs = task.MaxPerMs[i]
		}
	}
	return limits
}

// leasePrices returns all prices of a lease. They never change, so it asks the leader only
// if this server doesn't have the lease yet.
func (s *Server) leasePrices(ctx context.Context, id ledger.LeaseID) (dimension.Prices, error) {
	var lease ledger.Lease
	found := false
	err := s.node.ReadHere(func(l *ledger.Ledger) { lease, found = l.Lease(id) })
	if !found {
		err = s.node.Read(ctx, func(l *ledger.Ledger) (err error) {
			lease, err = knownLease(l, id)
			return err
		})
	}
	return lease.Prices.With(lease.ExtraPrices), err
}

func extraPricesText(prices ledger.ExtraPrices) string {
	var parts []string
	for i, price := range prices {
		if d := dimension.Extra(i); price != 0 {
			parts = append(parts, fmt.Sprintf("%s %d nUSD per %s", d.Name, price, d.PriceUnit()))
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "none")
}

func extraUsageText(u *ledger.ExtraUsage) string {
	var parts []string
	for i, billed := range u.Billed {
		if !u.Known.Has(i) {
			continue
		}
		d := dimension.Extra(i)
		text := fmt.Sprintf("%s %d %s", d.Total, billed, d.Unit.Symbol)
		if u.Standby[i] != 0 {
			text += fmt.Sprintf(", on standby %d", u.Standby[i])
		}
		if u.Refused[i] != 0 {
			text += fmt.Sprintf(", refused %d", u.Refused[i])
		}
		parts = append(parts, text)
	}
	return cmp.Or(strings.Join(parts, "; "), "none")
}
