package server

import (
	"fmt"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
)

func invalid(format string, args ...any) error {
	return refuse(joulev1.ErrorReason_ERROR_REASON_INVALID, format, args...)
}

func notFound(format string, args ...any) error {
	return refuse(joulev1.ErrorReason_ERROR_REASON_NOT_FOUND, format+" does not exist", args...)
}

func parseClass(s string) (ledger.Class, error) {
	switch s {
	case "crowd":
		return ledger.ClassCrowd, nil
	case "datacenter":
		return ledger.ClassDatacenter, nil
	}
	return 0, invalid("class: want crowd or datacenter, got %q", s)
}

func className(c ledger.Class) string {
	switch c {
	case ledger.ClassCrowd:
		return "crowd"
	case ledger.ClassDatacenter:
		return "datacenter"
	}
	return fmt.Sprintf("class %d", c)
}

// ledgerCurrency checks before it converts: the API's numbers are wider than
// the ledger's.
func ledgerCurrency(field string, c joulev1.Currency) (ledger.Currency, error) {
	switch c {
	case joulev1.Currency_CURRENCY_USD:
		return ledger.USD, nil
	case joulev1.Currency_CURRENCY_JOULE:
		return ledger.JOULE, nil
	}
	return 0, invalid("%s: want 1 (USD) or 2 (JOULE), got %d", field, c)
}

func ledgerParty(field string, p joulev1.Party) (ledger.Party, error) {
	switch p {
	case joulev1.Party_PARTY_CUSTOMER:
		return ledger.PartyCustomer, nil
	case joulev1.Party_PARTY_SUPPLIER:
		return ledger.PartySupplier, nil
	case joulev1.Party_PARTY_TREASURY:
		return ledger.PartyTreasury, nil
	}
	return 0, invalid("%s: want 1 (customer), 2 (supplier) or 3 (treasury), got %d", field, p)
}

func currencyName(c ledger.Currency) string {
	switch c {
	case ledger.USD:
		return "USD"
	case ledger.JOULE:
		return "JOULE"
	}
	return fmt.Sprintf("currency %d", c)
}

func apiResources(r ledger.Resources) *joulev1.Resources {
	return &joulev1.Resources{MilliCores: r.MilliCores, MemoryMib: r.MemoryMiB, Gpus: r.GPUs}
}

// flagNames lists the names of the bits that are set, unknown ones as "bit N".
func flagNames(bits uint32, names ...string) []string {
	var out []string
	for i := range 32 {
		if bits&(1<<i) == 0 {
			continue
		}
		if i < len(names) {
			out = append(out, names[i])
		} else {
			out = append(out, fmt.Sprintf("bit %d", i))
		}
	}
	return out
}

func boundNames(b ledger.Bound) []string {
	names := [8]string{7: "cap"} // see ledger.BoundCap
	for i := range dimension.Table {
		names[i] = dimension.Table[i].Bound
	}
	return flagNames(uint32(b), names[:]...)
}

func qualityNames(q ledger.Quality) []string {
	return flagNames(uint32(q), "start_unstamped", "exit_unstamped", "exit_estimated",
		"cpu_unread", "gpu_unread", "clock_stepped", "rebooted",
		"gpu_estimated", "gpu_lost", "gpu_audit", "gpu_energy_unread")
}

func closeReasonName(r ledger.CloseReason) string {
	names := [...]string{"", "finished", "funds", "not_run", "operator", "host_lost", ledger.CloseUnwanted: "finished"}
	if int(r) < len(names) {
		return names[r]
	}
	return fmt.Sprintf("reason %d", r)
}

func transferReasonName(r ledger.Reason) string {
	names := [...]string{"", "deposit", "withdraw", "mint", "hold", "release", "charge", "pay", "fee", "accrue", "convert",
		"withdraw request", "withdraw return", "correct", "bond", "unbond", "unbonded", "fine", "fine return", "remedy", "forfeit", "buy stake",
		"debt", "repay", "write off", "credit line", "sell", "sell return"}
	if int(r) < len(names) {
		return names[r]
	}
	return fmt.Sprintf("reason %d", r)
}

func recordStatusName(s ledger.RecordStatus) string {
	return strings.ToLower(strings.TrimPrefix(joulev1.RecordStatus(s).String(), "RECORD_STATUS_"))
}

// names resolves the ledger's dense ids for answers, under one Read.
type names struct{ l *ledger.Ledger }

func (n names) account(id ledger.AccountID) string {
	if a, ok := n.l.Account(id); ok {
		return a.Name
	}
	return fmt.Sprintf("account %d", id)
}

func (n names) customer(id ledger.CustomerID) string {
	if c, ok := n.l.CustomerByID(id); ok {
		return c.Name
	}
	return fmt.Sprintf("customer %d", id)
}

func (n names) supplier(id ledger.SupplierID) string {
	if s, ok := n.l.SupplierByID(id); ok {
		return s.Name
	}
	return fmt.Sprintf("supplier %d", id)
}

func (n names) host(id ledger.HostID) string {
	if h, ok := n.l.HostByID(id); ok {
		return h.Name
	}
	return fmt.Sprintf("host %d", id)
}

func (n names) lease(v *ledger.Lease) *joulev1.Lease {
	job, group := jobOf(v.Job, v.Group)
	group, rerunOf := cutRerun(group)
	out := &joulev1.Lease{
		Id: uint64(v.ID), Customer: n.customer(v.Customer), Supplier: n.supplier(v.Supplier),
		Host: n.host(v.Host), Class: className(v.Class),
		Job: job, Group: group, Task: v.Task, AllocId: v.Alloc, Invocation: v.Invocation, RerunOfAllocId: rerunOf,
		State: "open", Reason: closeReasonName(v.Reason),
		OpenedUnixMs: int64(v.Opened), ClosedUnixMs: int64(v.Closed),
		Prices: joulev1.NewPrices(v.Prices.With(v.ExtraPrices)), Resources: apiResources(v.Resources),
		Billed: joulev1.NewTotals(v.Billed.With(v.ExtraUsage.Billed)), Refused: joulev1.NewTotals(v.Refused.With(v.ExtraUsage.Refused)),
		Bounds: boundNames(v.Bounds), Quality: qualityNames(v.Quality),
		Hold: v.Hold, ChargedNusd: int64(v.ChargedNUSD), PaidNj: int64(v.PaidNJ), FeeNj: int64(v.FeeNJ),
		UnconvertedNusd: int64(v.UnconvertedNUSD), FeePpm: v.FeePPM, RateId: uint32(v.LastRate),
		PayIn: joulev1.Currency(v.PayIn), LastSeq: v.LastSeq, BudgetNusd: int64(v.Budget), CapNusdPerHour: int64(v.Cap), StandbyCapNusdPerHour: unlessZero(int64(v.StandbyCap)),
	}
	if report, ok := n.l.ReportOf(v.ID); ok {
		out.ReportFineId = uint32(report.ID)
	}
	out.Standby, out.StandbyPercent = totalsIfAny(v.Standby.With(v.ExtraUsage.Standby)), uint32(v.StandbyPercent)
	if v.Reason != ledger.CloseNone {
		out.State = "closed"
	}
	if r, ok := n.l.RateByID(v.LastRate); ok {
		out.RateNusdPerJoule = int64(r.NUSDPerJoule)
	}
	return out
}

// totalsIfAny returns nil for no usage.
func totalsIfAny(usage dimension.Totals) *joulev1.Totals {
	if usage == (dimension.Totals{}) {
		return nil
	}
	return joulev1.NewTotals(usage)
}

// unlessZero is for a field that is left out of JSON while it is 0.
func unlessZero[T comparable](v T) *T {
	var zero T
	if v == zero {
		return nil
	}
	return &v
}
