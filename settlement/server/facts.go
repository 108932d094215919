package server

import (
	"fmt"
	"strings"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
)

// nj prints an amount in words.
func nj(n ledger.NJ) string { return fmt.Sprintf("%d nJ", n) }

func instant(t ledger.Time) string {
	return time.UnixMilli(int64(t)).UTC().Format(time.RFC3339)
}

func toTheMs(t ledger.Time) string {
	return time.UnixMilli(int64(t)).UTC().Format("2006-01-02T15:04:05.000Z07:00")
}

// entry is a journal entry in words.
func (n names) entry(e *ledger.Entry) *joulev1.JournalEntry {
	out := &joulev1.JournalEntry{Seq: e.Seq, UnixMs: int64(e.Time), LeaseId: uint64(e.LeaseID())}
	switch e.Kind {
	case ledger.EntryTransfer:
		t := &e.Transfer
		out.Kind = "transfer"
		out.Debit, out.Credit = n.account(t.Debit), n.account(t.Credit)
		out.Currency, out.Amount = joulev1.Currency(t.Currency), t.Amount
		out.Reason, out.RateId, out.Ref = transferReasonName(t.Reason), uint32(t.Rate), t.Ref
		return out
	case ledger.EntryUsage:
		u := e.Usage
		out.Kind = "usage"
		out.Text = fmt.Sprintf("record %d: %s", u.Seq, u.Billed.Vector())
		if s := &u.Standby; *s != (ledger.Totals{}) {
			out.Text += fmt.Sprintf("; on standby %s", s.Vector())
		}
		if u.Bounds != 0 {
			out.Text += fmt.Sprintf("; refused %s (%s)", u.Refused.Vector(), strings.Join(boundNames(u.Bounds), ", "))
		}
		if u.Final {
			out.Text += "; final"
		}
		return out
	}
	n.fact(out, e.Fact)
	return out
}

// fact says a fact in words.
func (n names) fact(out *joulev1.JournalEntry, fact ledger.Fact) {
	say := func(kind, format string, args ...any) { out.Kind, out.Text = kind, fmt.Sprintf(format, args...) }
	switch f := fact.(type) {
	case *ledger.LeaseOpened:
		group, rerunOf := cutRerun(f.Group)
		say("lease opened", "%s/%s/%s on %s for %s%s", f.Job, group, f.Task, n.host(f.Host), n.customer(f.Customer), markRerun("", rerunOf))
	case *ledger.LeaseClosed:
		say("lease closed", "%s", closeReasonName(f.Reason))
	case *ledger.RecordRefused:
		say("record refused", "record %d from %s: %s", f.Record.Seq, n.host(f.Host), recordStatusName(f.Status))
	case *ledger.RateSet:
		out.RateId = uint32(f.ID)
		say("rate set", "%d nUSD per JOULE", f.NUSDPerJoule)
	case *ledger.AccountOpened:
		say("account opened", "%s", f.Name)
	case *ledger.CustomerCreated:
		say("customer created", "%s, namespace %s, pays in %s", f.Name, f.Namespace, currencyName(f.PayIn))
	case *ledger.CustomerStatusSet:
		say("customer status", "%s is %s", n.customer(f.Customer), f.Status)
	case *ledger.SupplierCreated:
		say("supplier created", "%s", f.Name)
	case *ledger.HostEnrolled:
		say("host enrolled", "%s of %s, class %s", f.Name, n.supplier(f.Supplier), className(f.Class))
	case *ledger.OfferSet:
		var parts []string
		prices := f.Prices.Vector()
		for i, d := range dimension.Table[:dimension.Core] {
			parts = append(parts, fmt.Sprint(d.Name, " ", prices[i]))
		}
		say("offer set", "%s: nUSD per hour %s", n.host(f.Host), strings.Join(parts, ", "))
	case *ledger.ExtraOffered:
		say("extra prices offered", "%s: %s", n.host(f.Host), extraPricesText(f.Prices))
	case *ledger.ExtraAgreed:
		say("extra prices", "%s", extraPricesText(f.Prices))
	case *ledger.LeaseCapped:
		say("lease capped", "at most %d nUSD per hour", f.Hourly)
	case *ledger.StandbyCapped:
		say("standby capped", "at most %d nUSD per hour on standby", f.Hourly)
	case *ledger.DollarPayoutsSet:
		say("dollar payouts set", "on: %t", f.On)
	case *ledger.EarningsSold:
		say("earnings sold", "%s of %s for %d nUSD, in withdrawal %d", nj(f.Amount), n.supplier(f.Supplier), f.Dollars, f.Withdrawal)
	case *ledger.LeaseReported:
		say("lease reported", "fine %d: %s", f.ID, f.Why)
	case *ledger.ExtraUsage:
		say("extra usage", "%s", extraUsageText(f))
	case *ledger.PolicySet:
		say("policy set", "fee %d ppm, slice %d ms", f.FeePPM, f.SliceMs)
	case *ledger.RateProposed:
		out.RateId = uint32(f.ID)
		say("rate proposed", "%d nUSD per JOULE, average %d", f.NUSDPerJoule, f.Average)
		if f.Doubtful {
			out.Text += ": doubtful, not in force"
		}
	case *ledger.RateOverridden:
		out.RateId = uint32(f.Rate)
		say("rate overridden", "until %s by %s: %s", instant(f.Until), f.Operator, f.Why)
	case *ledger.ConversionChanged:
		out.RateId = uint32(f.Rate)
		if f.Paused == ledger.PauseNone {
			say("conversion goes on", "at rate %d", f.Rate)
		} else {
			say("conversion pauses", "rate %d is %s", f.Rate, pauseName(f.Paused))
		}
	case *ledger.RateGuardSet:
		say("rate guard set", "age %d ms, deviation %d ppm, window %d ms", f.MaxAgeMs, f.DeviationPPM, f.WindowMs)
	case *ledger.WithdrawalRequested:
		say("withdrawal requested", "withdrawal %d of %s to %s", f.ID, n.account(f.Account), f.To)
	case *ledger.WithdrawalEnded:
		if f.Confirmed {
			say("withdrawal confirmed", "withdrawal %d, reference %s", f.ID, f.Text)
		} else {
			say("withdrawal failed", "withdrawal %d: %s", f.ID, f.Text)
		}
	case *ledger.CorrectionMade:
		say("correction", "correction %d of entry %d by %s: %s", f.ID, f.Corrects, f.Operator, f.Why)
	case *ledger.DebtWrittenOff:
		say("debt written off", "%d nUSD of %s by %s: %s", f.Amount, n.customer(f.Customer), f.Operator, f.Why)
	case *ledger.StakePolicySet:
		say("stake policy set", "base %s per host, factor %d ppm, unbonding %d ms", nj(f.BasePerHost), f.FactorPPM, f.UnbondMs)
	case *ledger.EarnedStakeSet:
		say("earned stake set", "share %d ppm, starter %d nUSD an hour", f.SharePPM, f.Starter)
	case *ledger.LeaseForgotten:
		say("lease forgotten", "only the journal has it now: charged %d nUSD, last converted at rate %d", f.Charged, f.LastRate)
	case *ledger.LeaseRecalled:
		say("lease recalled", "L%d of %s on %s, for a correction", f.Lease, n.customer(f.Customer), n.host(f.Host))
	case *ledger.RatesForgotten:
		say("rates forgotten", "only the journal has %d more rates now", len(f.Rates))
	case *ledger.StakeBought:
		out.RateId = uint32(f.Rate)
		say("stake bought", "%s for %s: %d nUSD", nj(f.Amount), n.supplier(f.Supplier), f.Paid)
	case *ledger.HostRetired:
		say("host retired", "%s", n.host(f.ID))
	case *ledger.StandbyOffered:
		say("standby offered", "%s: %d %% of its prices", n.host(f.Host), f.Percent)
	case *ledger.MemberJoined:
		say("pool joined", "pool %d of %d slots, standby at %d %% of the prices", f.Pool, f.Slots, f.StandbyPercent)
	case *ledger.DevicesTaken:
		say("devices taken", "%s", strings.Join(f.Devices, ", "))
	case *ledger.SlotTaken:
		say("slot taken", "slot %d of pool %d, epoch %d", f.Number, f.Pool, f.Epoch)
	case *ledger.SlotLeft:
		say("slot left", "epoch %d, paid until %s", f.Epoch, toTheMs(f.Until))
	case *ledger.SlotSuspended:
		say("slot suspended", "epoch %d", f.Epoch)
	case *ledger.SlotMoved:
		say("slot moved", "%s, fault: %s", f.Why, f.Why.Side())
	case *ledger.PoolSized:
		say("pool sized", "%d slots of pool %d are to be held", f.Slots, f.Pool)
	case *ledger.PoolOpened:
		say("pool opened", "pool %d of %s, job %q, group %q: %d slots", f.Pool, n.customer(f.Customer), f.Job, f.Group, f.Slots)
	case *ledger.OvertimeGranted:
		say("overtime granted", "it runs without a slot, at the host's prices: epoch %d, until %s at most", f.Epoch, toTheMs(f.Until))
	case *ledger.RecoveryNoted:
		say("recovery", "server %s went on from block %d without the lost majority, at %s", f.Server, f.Block, instant(f.At))
	case *ledger.Recovery:
		say("recovery started", "server %s went on without what was recorded after %s: leases from L%d, withdrawals from %d, invoices from %d",
			f.Server, instant(f.Since), f.Leases.Through+1, f.Withdrawals.Through+1, f.Invoices.Through+1)
	case *ledger.UnbondingStarted:
		say("unbonding started", "unbonding %d of %s: %s until %s", f.ID, n.supplier(f.Supplier), nj(f.Amount), instant(f.Matures))
	case *ledger.UnbondingEnded:
		say("unbonding ended", "unbonding %d: %s", f.ID, nj(f.Amount))
	case *ledger.FineScheduleSet:
		say("fine schedule set", "%d rules, appeal %d ms", len(f.Rules), f.AppealMs)
	case *ledger.FineProposed:
		say("fine proposed", "fine %d of %s for %s by %s: %s", f.ID, n.supplier(f.Supplier), f.Reason, f.Operator, f.Why)
	case *ledger.FineIssued:
		say("fine issued", "fine %d of %s for %s: %s", f.ID, n.supplier(f.Plan.Supplier), f.Plan.Reason, nj(f.Plan.Amount))
	case *ledger.FineChanged:
		say("fine "+fineStateName(f.State), "fine %d", f.ID)
		if f.State == ledger.FineProposedState {
			out.Kind = "report answered"
		}
		if f.By != "" || f.Why != "" {
			out.Text += fmt.Sprintf(" by %s: %s", f.By, f.Why)
		}
	default:
		out.Kind = "fact"
	}
}
