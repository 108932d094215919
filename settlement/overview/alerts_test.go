package overview

import (
	"strings"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/vitals"
)

func TestAlertsFollowAFine(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.do(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: 100 * joule, UnbondMs: 86_400_000}},
		&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 500 * joule, Ref: "sold"},
		&ledger.Bond{Supplier: "lab", Amount: 500 * joule, From: ledger.BondDeposit, Ref: "stake"})
	loseHost := func() {
		lease := w.open(ledger.OpenLease{Host: "h1", Job: "web"})
		w.do(&ledger.CloseLease{Lease: lease, Reason: ledger.CloseHostLost})
		offence, _ := w.l.Offence(lease, ledger.FineHostLost)
		w.do(&ledger.IssueFine{FineCase: ledger.FineCase{Lease: lease, Reason: ledger.FineHostLost, Evidence: []ledger.Evidence{offence.Evidence}}})
	}
	loseHost()
	wantAlerts(t, must(w.o.SupplierAlerts(ctx, "lab")),
		"WARNING offence_in_grace: There was no fine this time for a host that vanished with a task, but 2 more within 30 days would cost 2% of the required stake.")
	loseHost()
	loseHost()
	wantAlerts(t, must(w.o.SupplierAlerts(ctx, "lab")), "WARNING fine: A fine of 4.00 JOULE for a host that vanished with a task can be appealed until Tuesday, 8 December, 12:00 UTC.")
	w.do(&ledger.AppealFine{Fine: 3, Supplier: "lab", Why: "your network"})
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), "WARNING fine_appealed: lab appeals a fine of 4.00 JOULE: “your network”.")
	w.do(&ledger.VoidFine{Fine: 3, Operator: "ann", Why: "true"})
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)))
}

func TestManyAlertsFoldIntoOne(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	for range 4 {
		w.do(&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: usd, To: "bank"})
		w.now = w.now.Add(time.Hour)
	}
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), "WARNING withdrawal_waits: 4 payouts wait, the oldest for 4 hours.")
	w.do(&ledger.ConfirmBatch{Withdrawals: []ledger.WithdrawalID{1, 3, 4}, Ref: "paid"})
	wantAlerts(t, must(w.o.CashierAlerts(ctx)), "WARNING withdrawal_waits: acme asked for a payout of $1.00, 3 hours ago.")
}

func TestClaimedPayoutsAreLeftToTheirPayers(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	for range 2 {
		w.do(&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: usd, To: "bank"})
	}
	w.do(&ledger.ClaimWithdrawal{Withdrawal: 1, Operator: "ann"}, &ledger.StartPayout{Withdrawal: 2, Currency: ledger.USD, Amount: usd, To: "bank", Operator: "till"})
	if got := must(w.o.CashierAlerts(ctx)).Alerts; len(got) != 1 || !strings.HasPrefix(got[0].Advice, "ann has claimed it") {
		t.Errorf("at first: got %v", got)
	}
	w.now = w.now.Add(cashierTime + time.Minute)
	if got := must(w.o.CashierAlerts(ctx)).Alerts; len(got) != 2 || !strings.HasPrefix(got[1].Advice, "Don't pay it: till") {
		t.Errorf("after a day: got %v", got)
	}
}

func TestAlertsWhenPayWaits(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.do(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 9964 * joule, Ref: "out"})
	lease := w.open(ledger.OpenLease{Host: "h1", Job: "web"})
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), "WARNING treasury_low: The treasury's 36.00 JOULE may run out in 5 hours.")
	w.run(lease, 5*time.Hour, false)
	w.run(lease, time.Hour, false)
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), "CRITICAL treasury_short: The treasury has too little JOULE: suppliers wait for $0.36.")
	wantAlerts(t, must(w.o.SupplierAlerts(ctx, "lab")), "WARNING pay_waits: Earnings of $0.36 wait until the operator's treasury has JOULE again.")
	w.do(&ledger.ProposeRate{NUSDPerJoule: usd / 20})
	w.run(lease, time.Hour, false)
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), "CRITICAL rate_stale: The exchange rate is 60 minutes old, so payments to suppliers are delayed.")
}

func TestAlertsAboutServers(t *testing.T) {
	w := newWorld(t)
	w.peers = append(w.peers, cluster.Peer{Name: "s2", Problem: "2000 entries behind"}, cluster.Peer{Name: "s3", Diverged: true})
	w.vitals = vitals.Report{Disk: &vitals.Disk{Size: 100 << 30, Free: 30 << 30, DaysLeft: 6}, Backups: &vitals.Backups{Every: day, Last: w.now.Add(-3 * day)},
		Certificates: []vitals.Certificate{{Key: "raft_cert_file", NotAfter: w.now.Add(9 * day)}, {Key: "cert_file", NotAfter: w.now.Add(90 * day)}}}
	w.silent[2] = time.Minute
	got := must(w.o.OperatorAlerts(t.Context()))
	wantAlerts(t, got, "CRITICAL server_diverged: The ledger of s3 differs from the ledger of s1.",
		"WARNING server_behind: Server s2 is lagging: 2000 entries behind.",
		"WARNING host_silent: 1 host is offline: h2.",
		"WARNING certificate_ends: The server-to-server certificate on s1 expires in 9 days.",
		"WARNING disk_low: The disk of s1 has 30.0 of 100 GiB free, and will be full in 6 days at this rate.",
		"WARNING backup_old: The newest backup of s1 is 3 days old.")
	if want := "1 of 3 servers healthy. 1 of 2 hosts online. No task runs."; got.Summary != want {
		t.Errorf("got %q, want %q", got.Summary, want)
	}
}

func TestTheDisksAlertCountsTheNextBackup(t *testing.T) {
	for gib, want := range map[uint64][]string{
		19: nil,
		25: {"WARNING disk_low: The disk of s1 has 30.0 of 100 GiB free (its next backup needs 25.0 GiB)."},
		40: {"CRITICAL disk_low: The disk of s1 has 30.0 of 100 GiB free (its next backup needs 40.0 GiB)."},
	} {
		w := newWorld(t)
		w.vitals.Disk = &vitals.Disk{Size: 100 << 30, Free: 30 << 30, NextBackup: gib << 30}
		wantAlerts(t, must(w.o.OperatorAlerts(t.Context())), want...)
	}
}

func TestAlertWhenNoServerBacksUp(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.peers = []cluster.Peer{{Name: "s1", Healthy: true}, {Name: "s2", Healthy: true}}
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)))
	w.now = w.now.Add(noBackupsAfter + time.Minute)
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), "WARNING no_backups: No server makes backups.")
	w.peers[1].BacksUp = true
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)))
}

func TestAlertsFollowACashier(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.do(ledgertest.Grant("till", ledger.RoleCashier, ""))
	report := func(after time.Duration, failing bool) {
		w.now = w.now.Add(after)
		w.o.NoteCashier("till", []*joulev1.CashierProvider{{Name: "bank", Held: 2}, {Name: "stripe", Failing: failing}})
	}
	const holds = "WARNING cashier_holds: The cashier till (bank) holds 2 payments for a person to decide."
	report(0, true)
	report(cashierPatience, false)
	report(cashierPatience, true)
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), holds)
	report(3*time.Minute, true)
	wantAlerts(t, must(w.o.CashierAlerts(ctx)), "CRITICAL cashier_trouble: The cashier till (stripe) has been failing for 3 minutes.", holds)
	w.now = w.now.Add(10 * time.Minute)
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), "CRITICAL cashier_silent: The cashier till has been unreachable for 10 minutes, so no payment is recorded or made.")
	w.do(&ledger.RevokeAccess{Name: "till"})
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)))
}

func TestAlertWhileACountryIsRefuted(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.do(&ledger.SetCountry{Host: "h1", Country: "DE"}, &ledger.RecordRoundTrips{Host: "h1", Refutes: ledger.Refutation{Country: "DE", Why: "too near"}})
	const want = "WARNING country_refuted: h1 isn't in DE as declared: too near."
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)), want)
	wantAlerts(t, must(w.o.SupplierAlerts(ctx, "lab")), want)
	w.do(&ledger.SetCountry{Host: "h1", Country: "DE", Overrule: true})
	wantAlerts(t, must(w.o.OperatorAlerts(ctx)))
}
