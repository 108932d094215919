package overview

import (
	"context"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Customers returns a page of all customers, or the one that is named.
func (o *Overview) Customers(ctx context.Context, name string, page Page) (*joulev1.ListCustomersResponse, error) {
	out := &joulev1.ListCustomersResponse{}
	var ids []uint32
	if err := o.src.Node.Read(ctx, func(l *ledger.Ledger) error {
		if name == "" {
			ids, out.More = page.ids(1, uint32(l.CustomerCount()))
		} else if c, ok := l.Customer(name); ok {
			ids, _ = page.ids(uint32(c.ID), uint32(c.ID))
		} else {
			return missing("customer", name)
		}
		return nil
	}); err != nil {
		return nil, err
	}
	for _, id := range ids {
		c, err := o.summarize(ctx, ledger.CustomerID(id), func(*ledger.Ledger, ledger.Pace) {})
		if err != nil {
			return nil, err
		}
		out.Customers = append(out.Customers, c)
	}
	return out, nil
}

func (o *Overview) customer(ctx context.Context, name string) (c ledger.Customer, err error) {
	err = o.src.Node.Read(ctx, func(l *ledger.Ledger) error {
		c, _ = l.Customer(name)
		if c.ID == 0 {
			return missing("customer", name)
		}
		return nil
	})
	return c, err
}

// runwayMax caps how long money is said to last, so that the end is a date.
const runwayMax = 100 * 365 * day

// summarize returns a customer's money and pace. On the way it shows each open lease to visit.
func (o *Overview) summarize(ctx context.Context, id ledger.CustomerID, visit func(*ledger.Ledger, ledger.Pace)) (*joulev1.CustomerSummary, error) {
	out := &joulev1.CustomerSummary{Id: uint32(id)}
	var last ledger.LeaseID
	if err := o.scan(ctx, func(l *ledger.Ledger) bool {
		p, ok := l.NextPace(id, last)
		if ok {
			last = p.Lease
			o.addOvertime(l, &p)
			out.OpenLeases++
			out.CostNusdPerHour = plus(out.CostNusdPerHour, p.Cost)
			visit(l, p)
		}
		return ok
	}); err != nil {
		return nil, err
	}
	return out, o.src.Node.ReadHere(func(l *ledger.Ledger) {
		c, _ := l.CustomerByID(id)
		out.Name, out.Namespace, out.PayIn = c.Name, c.Namespace, joulev1.Currency(c.PayIn)
		out.Status, out.CreditLineNusd = c.Status.String(), int64(c.CreditLine)
		out.Held, out.DebtNusd = balance(l, "hold/"+c.Name, c.PayIn), -balance(l, "owed/"+c.Name, ledger.USD)
		out.Left = out.Held + balance(l, "customer/"+c.Name, c.PayIn)
		if out.CostNusdPerHour > 0 { // so there is a lease, and a rate
			hours := min(worth(l, out.Left, c.PayIn)/float64(out.CostNusdPerHour), runwayMax.Hours())
			out.RunsOutUnixMs = o.src.Now().Add(time.Duration(hours * float64(time.Hour))).UnixMilli()
		}
	})
}

// worth estimates an amount in nUSD, at the rate in force.
func worth(l *ledger.Ledger, n int64, cur ledger.Currency) float64 {
	if rate, _ := l.Rate(); cur == ledger.JOULE {
		return float64(n) * float64(rate.NUSDPerJoule) / 1e9
	}
	return float64(n)
}

// addOvertime corrects the pace of a task that runs without a slot, and so costs the full prices.
func (o *Overview) addOvertime(l *ledger.Ledger, p *ledger.Pace) {
	if !p.Standby {
		return
	}
	if report, _ := o.src.Witness.LastReport(p.Lease); !report.Overtime {
		return
	}
	le, _ := l.Lease(p.Lease)
	p.Price, _ = le.PriceRange()
	if ms := le.Billed.WallMs + le.Standby.WallMs; ms > 0 {
		hours := float64(ms) / float64(time.Hour.Milliseconds())
		p.Cost = max(p.Cost, ledger.NUSD(min(float64(le.ChargedNUSD)/hours, float64(p.Price))))
	}
}
