package overview

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

func TestNewsFollowEachHostAndPayout(t *testing.T) {
	w := newWorld(t)
	w.o.src.Unfolded = true
	for id := uint32(3); id <= 6; id++ {
		w.enroll(fmt.Sprint("h", id), "lab", usd)
		w.silent[id] = time.Hour
	}
	w.run(w.open(ledger.OpenLease{Host: "h1", Job: "web"}), time.Minute, true)
	request := &ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: "lab", Currency: ledger.JOULE, Amount: 7, To: "wallet"}
	w.do(request, request, request, &ledger.ConfirmWithdrawal{Withdrawal: 1, Ref: "wire"}, &ledger.CancelWithdrawal{Withdrawal: 2})
	wantLines(t, must(w.o.News(t.Context(), ledger.PartySupplier, "lab")).Notices, func(n Notice) string { return n.Cause + ": " + n.Code },
		"host h3: host_silent", "host h4: host_silent", "host h5: host_silent", "host h6: host_silent", "payout 1: payout_paid", "payout 2: payout_failed")
	if got := fmt.Sprint(must(w.o.News(t.Context(), ledger.PartyTreasury, ""))); !strings.Contains(got, "h6 is offline") || !strings.Contains(got, "withdraw claim 3") || strings.Contains(got, "payout_paid") {
		t.Errorf("operators: got %s", got)
	}
	if f := must(w.o.Funds(t.Context(), "lab")); f.RequestedNj != 7 || f.PayableNj != balance(w.l, "supplier/lab", ledger.JOULE) {
		t.Errorf("funds: got %v", f)
	}
}

func TestCustomerHearsOfEndedRuns(t *testing.T) {
	w := newWorld(t)
	w.o.src.EndedRuns = func(context.Context, string) ([]nomad.EndedRun, error) {
		return []nomad.EndedRun{{Job: "good", Began: true}, {Job: "bad", Began: true, Failure: "its exit code is 3"}, {Job: "unstarted", Failure: "no\n`such` image"}}, nil
	}
	notices := slices.DeleteFunc(must(w.o.News(t.Context(), ledger.PartyCustomer, "acme")).Notices, func(n Notice) bool { return !strings.HasPrefix(n.Code, "run_") })
	wantLines(t, notices, func(n Notice) string { return fmt.Sprint(n.Code, " ", n.Event, " ", strings.Split(n.Text, "\n")[0]) },
		"run_ended true The run good has ended with exit code 0.",
		"run_failed true The run bad has not succeeded: its exit code is 3.",
		"run_failed false The run unstarted has not succeeded: no 'such' image.")
}

func TestFundsSayWhyPayoutsWait(t *testing.T) {
	w := newWorld(t)
	w.l.Apply(w.ms(), &ledger.Envelope{Command: ledger.RevisionLast.Command()})
	w.do(&ledger.SetDollarPayouts{On: true})
	lease := w.open(ledger.OpenLease{Host: "h1", Job: "web"})
	w.run(lease, time.Minute, true)
	fine, _ := w.l.Fine(ledger.FineID(w.do(&ledger.ReportLease{Lease: lease, Customer: "acme", Why: "zeros"})))
	if got := must(w.o.Funds(t.Context(), "lab")).PayoutsWait; got != "" {
		t.Errorf("after a report: got %q", got)
	}
	w.do(&ledger.ProposeFine{FineCase: fine.Case, Operator: "ann", Why: "w"}, &ledger.ApproveFine{Fine: fine.ID, Operator: "bob"})
	if got := must(w.o.Funds(t.Context(), "lab")).PayoutsWait; !strings.Contains(got, "try again once fine 1 is voided") {
		t.Errorf("after its fine: got %q", got)
	}
}
