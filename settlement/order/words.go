// Package order is what servers, the CLI and the audit share about the commands that people
// give: their words, and their SSH signatures. The rules for orders are in package ledger.
package order

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/money"
)

// Describe returns a command in words. It needs no ledger, so that an approver reads what the
// bytes say and not what a server says. Free text is quoted, and can't pass for other values.
func Describe(cmd ledger.Command) string {
	cmd = ledger.Unwrap(cmd)
	return cmp.Or(describeMoney(cmd), describeRules(cmd), describeParties(cmd), fmt.Sprintf("%T%+v", cmd, cmd))
}

func describeMoney(cmd ledger.Command) string {
	switch c := cmd.(type) {
	case *ledger.Deposit:
		return fmt.Sprintf("deposit %s for customer %s, reference %q", Amount(c.Amount, c.Currency), c.Customer, c.Ref)
	case *ledger.Mint:
		return fmt.Sprintf("mint %s, reference %q", joule(c.Amount), c.Ref)
	case *ledger.Withdraw:
		return fmt.Sprintf("book a payout of %s to %s, reference %q", Amount(c.Amount, c.Currency), party(c.Party, c.Name), c.Ref)
	case *ledger.RequestWithdrawal:
		if c.To == "" {
			return fmt.Sprintf("withdraw %s of %s to the remembered address", Amount(c.Amount, c.Currency), party(c.Party, c.Name))
		}
		return fmt.Sprintf("withdraw %s of %s to %q", Amount(c.Amount, c.Currency), party(c.Party, c.Name), c.To)
	case *ledger.SetPayoutAddress:
		return fmt.Sprintf("set the %s payout address of %s to %q, %s", either(c.Currency == ledger.JOULE, "JOULE", "USD"), party(c.Party, c.Name), c.To,
			either(c.AutoFrom == 0, "paid on request", "paid automatically from "+Amount(c.AutoFrom, c.Currency)))
	case *ledger.ClaimWithdrawal:
		return fmt.Sprintf("claim withdrawal %d, to pay it", c.Withdrawal)
	case *ledger.StartPayout:
		return fmt.Sprintf("pay withdrawal %d: %s to %q", c.Withdrawal, Amount(c.Amount, c.Currency), c.To)
	case *ledger.SupplierDeposit:
		return fmt.Sprintf("deposit %s for supplier %s, reference %q", joule(c.Amount), c.Supplier, c.Ref)
	case *ledger.ReversePayment:
		deposits := join(c.Deposits, func(d ledger.ReversedDeposit) string { return fmt.Sprintf("%q (%s)", d.Ref, usd(d.Amount)) })
		return fmt.Sprintf("take back %s of customer %s's payment %s, reference %q: %q", usd(c.Amount), c.Customer, deposits, c.Ref, c.Why)
	case *ledger.RestrictPayouts:
		return describeRestriction(c)
	case *ledger.ConfirmRecovery:
		return fmt.Sprintf("confirm the recovery and let payouts go on: %q", c.Why)
	case *ledger.CancelWithdrawal:
		return fmt.Sprintf("cancel withdrawal %d", c.Withdrawal)
	case *ledger.ConfirmWithdrawal:
		return fmt.Sprintf("confirm withdrawal %d as paid, reference %q", c.Withdrawal, c.Ref)
	case *ledger.ConfirmBatch:
		return fmt.Sprintf("confirm withdrawals %d as paid, reference %q", c.Withdrawals, c.Ref)
	case *ledger.FailWithdrawal:
		return fmt.Sprintf("give withdrawal %d back as failed: %q", c.Withdrawal, c.Why)
	case *ledger.Correct:
		legs := join(c.Legs, func(l ledger.CorrectionLeg) string {
			return fmt.Sprintf("%s from %s to %s", Amount(l.Amount, l.Currency), party(l.From, ""), party(l.To, ""))
		})
		return fmt.Sprintf("correct entry %d of lease L%d by %s: %q", c.Entry, c.Lease, legs, c.Why)
	case *ledger.CorrectDeposit:
		return fmt.Sprintf("move %s of customer %s's deposit of %s (entry %d) %s: %q", either(c.Amount == 0, "all that is left", Amount(c.Amount, c.Currency)),
			c.Customer, Amount(c.Deposited, c.Currency), c.Entry, either(c.To == "", "back out", "to customer "+c.To), c.Why)
	case *ledger.WriteOff:
		return fmt.Sprintf("write off %s of customer %s's debt: %q", either(c.Amount == 0, "all", usd(c.Amount)), c.Customer, c.Why)
	case *ledger.Bond:
		return fmt.Sprintf("add %s to the stake of %s, from %s", joule(c.Amount), c.Supplier, either(c.From == ledger.BondEarnings, "its earnings", fmt.Sprintf("deposit %q", c.Ref)))
	case *ledger.Unbond:
		return fmt.Sprintf("take %s out of the stake of %s", joule(c.Amount), c.Supplier)
	case *ledger.BuyStake:
		return fmt.Sprintf("buy stake for %s with %s, reference %q", c.Supplier, usd(c.Paid), c.Ref)
	case *ledger.IssueFine:
		return "fine " + offence(&c.FineCase)
	case *ledger.ProposeFine:
		return fmt.Sprintf("fine %s: %q", offence(&c.FineCase), c.Why)
	case *ledger.ApproveFine:
		return fmt.Sprintf("approve fine %d", c.Fine)
	case *ledger.AppealFine:
		return fmt.Sprintf("appeal fine %d of %s: %q", c.Fine, c.Supplier, c.Why)
	case *ledger.VoidFine:
		return fmt.Sprintf("void fine %d: %q", c.Fine, c.Why)
	}
	return ""
}

func describeRestriction(c *ledger.RestrictPayouts) string {
	until := "until " + time.UnixMilli(int64(c.Until)).UTC().Format(time.RFC3339)
	if c.Until == ledger.UntilLifted {
		until = "until further notice"
	}
	switch {
	case c.Until == 0:
		return fmt.Sprintf("lift the restriction %q on customer %s's payouts", c.Ref, c.Customer)
	case c.Amount == 0:
		return fmt.Sprintf("stop customer %s's payouts %s, reference %q", c.Customer, until, c.Ref)
	}
	return fmt.Sprintf("keep %s of customer %s's payment %q from being withdrawn %s", usd(c.Amount), c.Customer, c.Ref, until)
}

func describeRules(cmd ledger.Command) string {
	switch c := cmd.(type) {
	case *ledger.OverrideRate:
		return fmt.Sprintf("convert at rate %d for %s, whatever the guard says: %q", c.Rate, durations.Exact(c.ForMs), c.Why)
	case *ledger.Approve:
		return fmt.Sprintf("approve order %d (hash %.8x)", c.Order, c.Hash)
	case *ledger.RefuseOrder:
		return fmt.Sprintf("refuse order %d: %q", c.Order, c.Why)
	}
	if name, values := Setting(cmd); name != "" {
		return "set " + name + ": " + values
	}
	return ""
}

// Setting returns which rule a command sets and its values in words; "" for other commands.
func Setting(cmd ledger.Command) (name, values string) {
	switch c := cmd.(type) {
	case *ledger.SetRate:
		return "the rate", usd(c.NUSDPerJoule) + " per JOULE"
	case *ledger.SetPolicy:
		return "the policy", fmt.Sprintf("fee %s, slice %s", money.FormatPPM(c.FeePPM), durations.Exact(uint64(c.SliceMs)))
	case *ledger.SetRateGuard:
		return "the rate guard", fmt.Sprintf("stale after %s, doubtful beyond %s of the average over %s", durations.Exact(c.MaxAgeMs), money.FormatPPM(c.DeviationPPM), durations.Exact(c.WindowMs))
	case *ledger.SetStakePolicy:
		return "the stake policy", fmt.Sprintf("%s for each host and %s of the hourly value of open leases, unbonding takes %s", joule(c.BasePerHost), money.FormatPPM(c.FactorPPM), durations.Exact(c.UnbondMs))
	case *ledger.SetFineSchedule:
		rules := join(c.Rules, func(r ledger.FineRule) string {
			return fmt.Sprintf("%s %s (grace %d, repeats %s, remedy %s)", r.Reason, money.FormatPPM(r.SharePPM), r.Grace, money.FormatPPM(r.RepeatPPM), durations.Exact(r.RemedyMs))
		})
		return "the fines", fmt.Sprintf("%s; appeal within %s, repeats within %s, at most %s a day", cmp.Or(rules, "none"), durations.Exact(c.AppealMs), durations.Exact(c.RepeatMs), money.FormatPPM(c.DayCapPPM))
	case *ledger.SetApprovals:
		return "approvals", either(c.Quorum() == 1, "1 operator decides", fmt.Sprintf("%d operators for rules, access and money above %s", c.Operators, usd(c.Above))) + either(c.Signed, ", signed", ", not signed")
	case *ledger.SetBounds:
		return "bounds", either(c.RatePPM == 0, "any rate", "rates within "+money.FormatPPM(c.RatePPM)) + ", suppliers " + either(c.KeepSuppliers, "may not", "may") + " be left short of stake"
	}
	return "", ""
}

func describeParties(cmd ledger.Command) string {
	switch c := cmd.(type) {
	case *ledger.CreateCustomer:
		return fmt.Sprintf("create customer %s, namespace %q, paying in %s", c.Name, c.Namespace, money.Currency(c.PayIn))
	case *ledger.SuspendCustomer:
		return fmt.Sprintf("suspend customer %s: %q", c.Customer, c.Why)
	case *ledger.ResumeCustomer:
		return "resume customer " + c.Customer
	case *ledger.CloseCustomer:
		return fmt.Sprintf("close customer %s, paying back its USD to %q and its JOULE to %q: %q", c.Customer, c.USDTo, c.JouleTo, c.Why)
	case *ledger.SetCreditLine:
		return fmt.Sprintf("set the credit line of customer %s to %s: %q", c.Customer, usd(c.Limit), c.Why)
	case *ledger.IssueInvoice:
		return fmt.Sprintf("invoice customer %s for %s", c.Customer, c.Month)
	case *ledger.CancelInvoice:
		return fmt.Sprintf("cancel the invoice of customer %s for %s", c.Customer, c.Month)
	case *ledger.CreateSupplier:
		return "create supplier " + c.Name
	case *ledger.EnrollHost:
		return fmt.Sprintf("enroll %s host %s of %s, key %.8x", either(c.Class == ledger.ClassCrowd, "crowd", "datacenter"), c.Name, c.Supplier, c.PublicKey)
	case *ledger.CreateInvitation:
		return fmt.Sprintf("invite hosts of %s, at most %d", c.Supplier, c.Uses)
	case *ledger.RevokeInvitation:
		return fmt.Sprintf("revoke invitation %d", c.Invitation)
	case *ledger.AddReceiver:
		return fmt.Sprintf("notify %s by %s", either(c.Party == ledger.PartyTreasury, "the operators", party(c.Party, c.Name)), c.Channel)
	case *ledger.RemoveReceiver:
		return fmt.Sprintf("remove receiver %d", c.Receiver)
	case *ledger.CountTestMessage:
		return fmt.Sprintf("send receiver %d a test message", c.Receiver)
	case *ledger.RetireHost:
		return "retire host " + c.Host
	case *ledger.SetOffer:
		return fmt.Sprintf("offer host %s at %s, standby %d%%", c.Host, prices(c), c.StandbyPercent)
	case *ledger.TopUpLease:
		return fmt.Sprintf("hold %d slices for lease L%d", c.Slices, c.Lease)
	case *ledger.CloseLease:
		return fmt.Sprintf("close lease L%d", c.Lease)
	case *ledger.GrantAccess:
		return fmt.Sprintf("give %s access as %s: %s", c.Name, strings.TrimSpace(c.Role.String()+" "+c.Subject), credentials(&c.Credentials))
	case *ledger.RotateAccess:
		return fmt.Sprintf("change the access of %s: %s", c.Name, credentials(&c.Credentials))
	case *ledger.RevokeAccess:
		return "revoke the access of " + c.Name
	}
	return ""
}

func prices(c *ledger.SetOffer) string {
	var parts []string
	for i, price := range c.Prices.Vector() {
		if i >= dimension.Core {
			change := c.Extra[i-dimension.Core]
			price = int64(change.Price)
			if !change.Set {
				continue
			}
		}
		parts = append(parts, dimension.Table[i].Name+" "+money.Number(money.USD, price))
	}
	if c.GPUPrices != nil {
		for _, p := range *c.GPUPrices {
			parts = append(parts, fmt.Sprintf("gpu %q %s", p.Model, money.Number(money.USD, int64(p.Price))))
		}
	}
	return strings.Join(parts, ", ") + " USD"
}

func credentials(c *ledger.Credentials) string {
	var parts []string
	if c.TokenHash != [32]byte{} {
		parts = append(parts, fmt.Sprintf("token with hash %.4x", c.TokenHash))
	}
	if c.HasKey() {
		parts = append(parts, "SSH key "+Fingerprint(c.PublicKey[:]))
	}
	if c.Expires != 0 {
		parts = append(parts, "until "+time.UnixMilli(int64(c.Expires)).UTC().Format(time.RFC3339))
	}
	return strings.Join(parts, ", ")
}

func offence(c *ledger.FineCase) string {
	evidence := join(c.Evidence, func(e ledger.Evidence) string {
		return fmt.Sprint("entry ", e.Entry, either(e.Hash == ledger.Hash{}, "", fmt.Sprintf(" (%.8x)", e.Hash)))
	})
	return fmt.Sprintf("%s for %s%s, evidence %s", party(ledger.PartySupplier, c.Supplier), c.Reason, either(c.Lease == 0, "", fmt.Sprintf(" on lease L%d", c.Lease)), evidence)
}

func party(p ledger.Party, name string) string {
	kind := cmp.Or(map[ledger.Party]string{ledger.PartyCustomer: "customer", ledger.PartySupplier: "supplier", ledger.PartyTreasury: "treasury"}[p], fmt.Sprint("party ", p))
	return either(name == "", "the "+kind, kind+" "+name)
}

// Amount formats an amount with its currency.
func Amount(n int64, c ledger.Currency) string { return money.Format(money.Currency(c), n) }

func usd(n ledger.NUSD) string { return Amount(int64(n), ledger.USD) }

func joule(n ledger.NJ) string { return Amount(int64(n), ledger.JOULE) }

func either(condition bool, then, otherwise string) string {
	if condition {
		return then
	}
	return otherwise
}

func join[T any](list []T, words func(T) string) string {
	parts := make([]string, len(list))
	for i, v := range list {
		parts[i] = words(v)
	}
	return strings.Join(parts, ", ")
}
