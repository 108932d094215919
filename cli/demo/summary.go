package demo

import (
	"maps"
	"path/filepath"
	"slices"

	"github.com/joulecloud/joule/settlement/money"
)

// printSummary ends the demo with the way of the customer's money.
func (d *Scenario) printSummary(bill *Bill) {
	usd := func(nusd int64) string { return money.Format(money.USD, nusd) }
	joule := func(nj int64) string { return money.Format(money.Joule, nj) }
	line := func(topic, format string, args ...any) {
		Printf(d.Stdout, "  %-13s"+format+"\n", append([]any{topic}, args...)...)
	}
	var total BillLease
	bySupplier := map[string]BillLease{}
	for _, l := range bill.Leases {
		total.add(l)
		sum := bySupplier[l.Supplier]
		sum.add(l)
		bySupplier[l.Supplier] = sum
	}
	Printf(d.Stdout, "\nSummary\n")
	line("deposit", "acme paid in %s", usd(bill.balance("customer/acme", "USD")+total.ChargedNUSD))
	line("conversion", "its job cost %s, which bought %s at %s each",
		usd(total.ChargedNUSD), joule(total.PaidNJ+total.FeeNJ), usd(bill.Leases[0].RateNUSDPerJoule))
	for _, supplier := range slices.Sorted(maps.Keys(bySupplier)) {
		sum := bySupplier[supplier]
		line("supplier", "%s earned %s for %d ms", supplier, joule(sum.PaidNJ), sum.WallMs)
	}
	line("operator", "kept a fee of %s", joule(total.FeeNJ))
	line("failover", "a host lost its power, and the standby answered after %.0f ms", bill.Failover.GapMs)
	line("fine", "%s paid %s for the lost host, %s of it from its stake", bill.Fine.Supplier, joule(bill.Fine.TakenNJ), joule(bill.Fine.FromStakeNJ))
	line("compensation", "acme received %s of the fine", joule(bill.Fine.RemedyNJ))
	line("audit", "every balance was recomputed from %s", filepath.Join(d.Out, "journal"))
	line("receipts", "the bill was verified offline, after the cluster had stopped")
	Printf(d.Stdout, "everything is stopped; the bill is in %s\n", filepath.Join(d.Out, "bill.json"))
}

func (sum *BillLease) add(l BillLease) {
	sum.WallMs += l.WallMs
	sum.ChargedNUSD += l.ChargedNUSD
	sum.PaidNJ += l.PaidNJ
	sum.FeeNJ += l.FeeNJ
}

func (b *Bill) balance(account, currency string) int64 {
	for _, a := range b.Accounts {
		if a.Name == account && a.Currency == currency {
			return a.Balance
		}
	}
	return 0
}
