package server_test

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/refusal"
	"github.com/joulecloud/joule/settlement/wire"
)

// good is a request that the server of world takes, for every unary procedure, with who may make it,
// in an order in which they all can be made: one that is not here fails the
// tests below.
func (f *fixture) good() []goodRequest {
	usd, joule := joulev1.Currency_CURRENCY_USD, joulev1.Currency_CURRENCY_JOULE
	supplier := joulev1.Party_PARTY_SUPPLIER
	breach := &joulev1.FineCase{Supplier: "lab", Reason: "breach", Evidence: []*joulev1.Evidence{{Entry: 3}}}
	return []goodRequest{
		{"CreateCustomer", &joulev1.CreateCustomerRequest{Key: "g1", Name: "globex", Namespace: "globex", PayIn: usd}, ""},
		{"CreateSupplier", &joulev1.CreateSupplierRequest{Key: "g2", Name: "other-lab"}, ""},
		{"EnrollHost", &joulev1.EnrollHostRequest{Key: "g3", Name: "h3", Supplier: "other-lab", Class: "crowd", PublicKey: bytes.Repeat([]byte{7}, 32)}, "supplier"},
		{"SetOffer", &joulev1.SetOfferRequest{Key: "g4", Host: "h1", Prices: &joulev1.Prices{BaseNusdPerHour: 360_000_000}}, "supplier"},
		{"SetPolicy", &joulev1.SetPolicyRequest{Key: "g6", FeePpm: 10_000, SliceMs: 60_000}, ""},
		{"Deposit", &joulev1.DepositRequest{Key: "g7", Customer: "acme", Currency: usd, Amount: 5_000_000_000, Ref: "p"}, "cashier"},
		{"Mint", &joulev1.MintRequest{Key: "g8", AmountNj: 1_000, Ref: "m"}, ""},
		{"HostService/OpenLease", &joulev1.OpenLeaseRequest{Auth: signed(f.key, "h1", "OpenLease", wire.OpenLeaseBody("a1", "main", "g"), time.Now()),
			AllocId: "a1", Task: "main", Invocation: "g"}, ""},
		{"TopUpLease", &joulev1.TopUpLeaseRequest{Key: "g9", LeaseId: 1, Slices: 2}, "customer"},
		{"Withdraw", &joulev1.WithdrawRequest{Key: "g10", Party: supplier, Name: "lab", Currency: joule, Amount: 1, Ref: "w"}, "cashier"},
		{"RequestWithdrawal", &joulev1.RequestWithdrawalRequest{Key: "g11", Party: supplier, Name: "lab", Currency: joule, Amount: 1, To: "bank"}, "customer supplier"},
		{"ConfirmWithdrawal", &joulev1.ConfirmWithdrawalRequest{Key: "g12", WithdrawalId: 1, Ref: "w2"}, "cashier"},
		{"ConfirmBatch", &joulev1.ConfirmBatchRequest{Key: "g40", WithdrawalIds: []uint32{1}, Ref: "w2"}, "cashier"},
		{"RequestWithdrawal", &joulev1.RequestWithdrawalRequest{Key: "g13", Party: supplier, Name: "lab", Currency: joule, Amount: 1, To: "bank"}, "customer supplier"},
		{"FailWithdrawal", &joulev1.FailWithdrawalRequest{Key: "g14", WithdrawalId: 2, Why: "closed"}, "cashier"},
		{"SetPayoutAddress", &joulev1.SetPayoutAddressRequest{Key: "p1", Party: supplier, Name: "lab", Currency: joule, To: "bank"}, "customer supplier"},
		{"GetPayoutAddress", &joulev1.GetPayoutAddressRequest{Party: supplier, Name: "lab", Currency: joule}, "auditor cashier customer supplier"},
		{"RequestWithdrawal", &joulev1.RequestWithdrawalRequest{Key: "p2", Party: supplier, Name: "lab", Currency: joule, Amount: 1}, "customer supplier"},
		{"CancelWithdrawal", &joulev1.CancelWithdrawalRequest{Key: "p3", WithdrawalId: 3}, "customer supplier"},
		{"RequestWithdrawal", &joulev1.RequestWithdrawalRequest{Key: "p4", Party: supplier, Name: "lab", Currency: joule, Amount: 1}, "customer supplier"},
		{"ClaimWithdrawal", &joulev1.ClaimWithdrawalRequest{Key: "p5", WithdrawalId: 4}, "cashier"},
		{"RequestWithdrawal", &joulev1.RequestWithdrawalRequest{Key: "t1", Party: supplier, Name: "lab", Currency: joule, Amount: 1}, "customer supplier"},
		{"StartPayout", &joulev1.StartPayoutRequest{Key: "t2", WithdrawalId: 5, Currency: joule, Amount: 1, To: "bank"}, "cashier"},
		{"ReversePayment", &joulev1.ReversePaymentRequest{Key: "t3", Customer: "acme", AmountNusd: 1, Ref: "re", Why: "refunded",
			Deposits: []*joulev1.ReversedDeposit{{Ref: "p", AmountNusd: 5_000_000_000}}}, "cashier"},
		{"RestrictPayouts", &joulev1.RestrictPayoutsRequest{Key: "t5", Customer: "acme", Ref: "du", AmountNusd: 1, UntilUnixMs: 1}, "cashier"},
		{"SupplierDeposit", &joulev1.SupplierDepositRequest{Key: "t4", Supplier: "lab", AmountNj: 1, Ref: "tx"}, "cashier"},
		{"ListPayoutAddresses", &joulev1.ListPayoutAddressesRequest{Currency: joule}, "auditor cashier"},
		{"GetPaymentLink", &joulev1.GetPaymentLinkRequest{Customer: "acme"}, "auditor cashier customer"},
		{"GetSupplierFunds", &joulev1.GetSupplierFundsRequest{Supplier: "lab"}, "auditor cashier supplier"},
		{"SuggestOffers", &joulev1.SuggestOffersRequest{}, "auditor supplier"},
		{"AddReceiver", &joulev1.AddReceiverRequest{Key: "n1", Supplier: "lab", Channel: "mail", Address: "ann@example.com"}, "customer supplier"},
		{"ListReceivers", &joulev1.ListReceiversRequest{}, "auditor customer supplier"},
		{"RemoveReceiver", &joulev1.RemoveReceiverRequest{Key: "n2", ReceiverId: 1}, "customer supplier"},
		{"SetRateGuard", &joulev1.SetRateGuardRequest{Key: "g15", Guard: &joulev1.RateGuard{MaxAgeMs: 360_000, DeviationPpm: 15_000, WindowMs: 1_080_000}}, ""},
		{"OverrideRate", &joulev1.OverrideRateRequest{Key: "g16", RateId: 2, ForMs: 1000, Why: "checked"}, ""},
		{"SetRate", &joulev1.SetRateRequest{Key: "g5", NusdPerJoule: 50_000_000}, ""},
		{"CorrectLease", &joulev1.CorrectLeaseRequest{Key: "g17", LeaseId: 1, Entry: f.chargeEntry, Why: "slow disk", Legs: []*joulev1.CorrectionLeg{
			{From: joulev1.Party_PARTY_TREASURY, To: joulev1.Party_PARTY_CUSTOMER, Currency: usd, Amount: 1}}}, ""},
		{"CorrectDeposit", &joulev1.CorrectDepositRequest{Key: "g30", Customer: "acme", Entry: f.depositEntry, ToCustomer: "globex", Amount: 1, Why: "typed"}, ""},
		{"SuspendCustomer", &joulev1.SuspendCustomerRequest{Key: "c1", Customer: "globex", Why: "abuse"}, ""},
		{"CloseCustomer", &joulev1.CloseCustomerRequest{Key: "c2", Customer: "globex", Why: "leaves", UsdTo: "bank"}, ""},
		{"ResumeCustomer", &joulev1.ResumeCustomerRequest{Key: "c3", Customer: "globex"}, ""},
		{"SetCreditLine", &joulev1.SetCreditLineRequest{Key: "c4", Customer: "globex", LimitNusd: 5, Why: "contract"}, ""},
		{"WriteOffDebt", &joulev1.WriteOffDebtRequest{Key: "g41", Customer: "debtor", AmountNusd: 1, Why: "gone"}, ""},
		{"SuspendSupplier", &joulev1.SuspendSupplierRequest{Key: "s1", Supplier: "lab", Why: "wrong results"}, ""},
		{"ResumeSupplier", &joulev1.ResumeSupplierRequest{Key: "s2", Supplier: "lab"}, ""},
		{"SetDollarPayouts", &joulev1.SetDollarPayoutsRequest{Key: "dollars", On: true}, ""},
		{"SetEarnedStake", &joulev1.SetEarnedStakeRequest{Key: "earned", SharePpm: 200_000, StarterNusd: 1_000_000_000}, ""},
		{"SetStakePolicy", &joulev1.SetStakePolicyRequest{Key: "g18", Policy: &joulev1.StakePolicy{BasePerHostNj: 1000, FactorPpm: 1_000_000, UnbondMs: 86_400_000}}, ""},
		{"Bond", &joulev1.BondRequest{Key: "g19", Supplier: "lab", AmountNj: 100, From: "earnings"}, "cashier supplier"},
		{"BuyStake", &joulev1.BuyStakeRequest{Key: "g28", Supplier: "lab", PaidNusd: 1_000_000, Ref: "pay"}, "cashier"},
		{"SetCountry", &joulev1.SetCountryRequest{Key: "de", Host: "h3", Country: "DE"}, "supplier"},
		{"RetireHost", &joulev1.RetireHostRequest{Key: "g29", Host: "h3"}, "supplier"},
		{"Unbond", &joulev1.UnbondRequest{Key: "g20", Supplier: "lab", AmountNj: 10}, "supplier"},
		{"SetFineSchedule", &joulev1.SetFineScheduleRequest{Key: "g21", Schedule: &joulev1.FineSchedule{AppealMs: 3_600_000, RepeatMs: 3_600_000, DayCapPpm: 1_000_000,
			Rules: []*joulev1.FineRule{{Reason: "breach", SharePpm: 10_000, RepeatPpm: 1_000_000}, {Reason: "equivocation", SharePpm: 10_000, RepeatPpm: 1_000_000}}}}, ""},
		{"IssueFine", &joulev1.IssueFineRequest{Key: "g22", Case: &joulev1.FineCase{LeaseId: 1, Reason: "equivocation", Evidence: []*joulev1.Evidence{f.offence}}}, ""},
		{"SimulateFine", &joulev1.SimulateFineRequest{Case: breach, Manual: true}, "auditor"},
		{"ProposeFine", &joulev1.ProposeFineRequest{Key: "g23", Case: breach, Why: "sold the disks"}, ""},
		{"ApproveFine", &joulev1.ApproveFineRequest{Key: "g24", FineId: 2}, ""},
		{"AppealFine", &joulev1.AppealFineRequest{Key: "g25", FineId: 2, Supplier: "lab", Why: "we did not"}, "supplier"},
		{"VoidFine", &joulev1.VoidFineRequest{Key: "g26", FineId: 2, Why: "true"}, ""},
		{"ReportLease", &joulev1.ReportLeaseRequest{Key: "g26r", LeaseId: 1, Customer: "acme", Why: "zeros"}, "customer"},
		{"GetReportEvidence", &joulev1.GetReportEvidenceRequest{FineId: 3}, "customer supplier"},
		{"ListAccounts", &joulev1.ListAccountsRequest{}, "auditor cashier customer supplier"},
		{"ListHosts", &joulev1.ListHostsRequest{}, "auditor customer supplier"},
		{"GetCapacity", &joulev1.GetCapacityRequest{}, "auditor"},
		{"GetCustomer", &joulev1.GetCustomerRequest{Customer: "acme"}, "auditor cashier customer"},
		{"ListLeases", &joulev1.ListLeasesRequest{}, "auditor customer supplier"},
		{"ExplainLease", &joulev1.ExplainLeaseRequest{LeaseId: 1}, "auditor customer supplier"},
		{"GetBill", &joulev1.GetBillRequest{Customer: "acme"}, "auditor customer"},
		{"GetReport", &joulev1.GetReportRequest{By: []string{"day", "job"}, Top: 3}, "auditor customer supplier"},
		{"ListPayments", &joulev1.ListPaymentsRequest{}, "auditor cashier customer supplier"},
		{"Search", &joulev1.SearchRequest{Text: "1"}, "auditor"},
		{"ListInvoices", &joulev1.ListInvoicesRequest{}, "auditor cashier customer"},
		{"GetInvoice", &joulev1.GetInvoiceRequest{Number: 1}, "auditor cashier customer"},
		{"GetStatement", &joulev1.GetStatementRequest{Account: "acme"}, "auditor cashier customer supplier"},
		{"GetStatus", &joulev1.GetStatusRequest{}, "auditor cashier customer supplier"},
		{"GetPolicy", &joulev1.GetPolicyRequest{}, "auditor cashier customer supplier"},
		{"ListRates", &joulev1.ListRatesRequest{}, "auditor cashier customer supplier"},
		{"ListWithdrawals", &joulev1.ListWithdrawalsRequest{}, "auditor cashier customer supplier"},
		{"ListCorrections", &joulev1.ListCorrectionsRequest{}, "auditor customer supplier"},
		{"GetBudget", &joulev1.GetBudgetRequest{Customer: "acme", Job: "job"}, "auditor customer"},
		{"GetSupplier", &joulev1.GetSupplierRequest{Supplier: "lab"}, "auditor cashier supplier"},
		{"GetFine", &joulev1.GetFineRequest{FineId: 3}, "auditor customer supplier"},
		{"ListFines", &joulev1.ListFinesRequest{}, "auditor customer supplier"},
		{"ListOffences", &joulev1.ListOffencesRequest{}, "auditor"},
		{"DrainHost", &joulev1.DrainHostRequest{Host: "h1"}, "supplier"},
		{"ListPools", &joulev1.ListPoolsRequest{}, "auditor customer"},
		{"ListServices", &joulev1.ListServicesRequest{}, "auditor customer"},
		{"ListGateways", &joulev1.ListGatewaysRequest{}, "auditor"},
		{"GetPool", &joulev1.GetPoolRequest{Job: "service"}, "auditor customer"},
		{"GrantAccess", &joulev1.GrantAccessRequest{Key: "g50", Name: "eve", Role: "auditor", Credentials: &joulev1.Credentials{TokenSha256: bytes.Repeat([]byte{1}, 32)}}, ""},
		{"RotateAccess", &joulev1.RotateAccessRequest{Key: "g51", Name: "eve", Credentials: &joulev1.Credentials{TokenSha256: bytes.Repeat([]byte{2}, 32)}}, "auditor cashier customer supplier gateway"},
		{"RevokeAccess", &joulev1.RevokeAccessRequest{Key: "g52", Name: "eve"}, ""},
		{"SetBounds", &joulev1.SetBoundsRequest{Key: "g53", Bounds: &joulev1.Bounds{RatePpm: 250_000}}, ""},
		{"SetApprovals", &joulev1.SetApprovalsRequest{Key: "g54", Policy: &joulev1.ApprovalPolicy{Operators: 1}}, ""},
		{"CreateInvitation", &joulev1.CreateInvitationRequest{Key: "inv1", Supplier: "lab", Class: "crowd", SecretSha256: bytes.Repeat([]byte{5}, 32), Uses: 1, ForMs: 3_600_000}, "supplier"},
		{"RevokeInvitation", &joulev1.RevokeInvitationRequest{Key: "inv2", InvitationId: 1}, "supplier"},
		{"ListInvitations", &joulev1.ListInvitationsRequest{}, "auditor supplier"},
		{"CreateSignInLink", &joulev1.CreateSignInLinkRequest{Key: "web1", CodeSha256: bytes.Repeat([]byte{3}, 32)}, "auditor cashier customer supplier"},
		{"EndWebSessions", &joulev1.EndWebSessionsRequest{Key: "web2"}, "auditor cashier customer supplier"},
		{"StartWebSession", &joulev1.StartWebSessionRequest{Key: "web3", SecretSha256: bytes.Repeat([]byte{4}, 32), Browser: "Firefox"}, "auditor cashier customer supplier"},
		{"ListWebSessions", &joulev1.ListWebSessionsRequest{}, "auditor cashier customer supplier"},
		{"ListCustomers", &joulev1.ListCustomersRequest{}, "auditor cashier customer"},
		{"ListSuppliers", &joulev1.ListSuppliersRequest{}, "auditor cashier supplier"},
		{"InspectHosts", &joulev1.InspectHostsRequest{Host: "h1"}, "auditor supplier"},
		{"ListJobs", &joulev1.ListJobsRequest{Customer: "acme"}, "auditor customer"},
		{"GetJob", &joulev1.GetJobRequest{Customer: "acme", Job: "job"}, "auditor customer"},
		{"ListEvents", &joulev1.ListEventsRequest{Customer: "acme"}, "auditor customer"},
		{"ReadLog", &joulev1.ReadLogRequest{Customer: "acme", Job: "job"}, "customer"},
		{"GetJobMetrics", &joulev1.GetJobMetricsRequest{Customer: "acme"}, "auditor customer"},
		{"SetSecret", &joulev1.SetSecretRequest{Customer: "acme", Name: "KEY", Value: "v", OnlySuppliers: []string{"lab"}}, "customer"},
		{"ListSecrets", &joulev1.ListSecretsRequest{Customer: "acme"}, "auditor customer"},
		{"GetTaskLog", &joulev1.GetTaskLogRequest{LeaseId: 1}, "customer"},
		{"ListAlerts", &joulev1.ListAlertsRequest{}, "auditor cashier customer supplier"},
		{"ListAccess", &joulev1.ListAccessRequest{}, "auditor"},
		{"WhoAmI", &joulev1.WhoAmIRequest{}, "auditor cashier customer supplier gateway"},
		{"ListOrders", &joulev1.ListOrdersRequest{}, "auditor cashier"},
		{"GetOrder", &joulev1.GetOrderRequest{OrderId: 1}, "auditor"},
		{"CheckSlips", &joulev1.CheckSlipsRequest{NusdPerJoule: 1, Stake: &joulev1.StakePolicy{BasePerHostNj: 1}}, "auditor"},
		{"OperatorService/ListPeers", &joulev1.ListPeersRequest{}, "auditor"},
		{"CloseLease", &joulev1.CloseLeaseRequest{Key: "g27", LeaseId: 1}, ""},
		{"HostService/CloseLease", &joulev1.HostCloseLeaseRequest{Auth: signed(f.key, "h1", "CloseLease", wire.CloseLeaseBody(3), time.Now()), LeaseId: 3}, ""},
		{"HostService/CloseLease", &joulev1.HostCloseLeaseRequest{Auth: signed(f.key, "h1", "CloseLease", wire.OpenLeaseBody("a1", "main", "g"), time.Now()),
			AllocId: "a1", Task: "main", Invocation: "g"}, ""},
	}
}

type goodRequest struct {
	name string // of the procedure; SettlementService's unless it says of which
	req  proto.Message
	who  string // the roles that may call it, too; operators may call all but the hosts' procedures
}

func (g goodRequest) procedure() string {
	if strings.Contains(g.name, "/") {
		return "/joule.v1." + g.name
	}
	return "/joule.v1.SettlementService/" + g.name
}

// evidenced fills the world with a lease that was charged and one piece of the
// ledger's own evidence against its host.
func (f *fixture) evidenced() {
	f.t.Helper()
	f.world()
	f.invoiced("acme")
	lease := f.openLease()
	s, err := f.connect("h1", "crowd", f.key)
	f.ok(err)
	for _, r := range []ledger.Record{record(lease.LeaseId, 1, 100), record(lease.LeaseId, 1, 50)} { // the second: equivocation
		b := s.batch(r)
		s.send(b, s.sign(b))
	}
	_, err = f.node.Submit(f.t.Context(), ledger.Envelope{Key: "feed", Command: &ledger.ProposeRate{NUSDPerJoule: 50_000_000}})
	f.ok(err)
	offences, err := f.api.ListOffences(f.t.Context(), &joulev1.ListOffencesRequest{})
	f.ok(err)
	if len(offences.Offences) != 1 {
		f.t.Fatalf("got offences %v, want one", offences.Offences)
	}
	f.offence = offences.Offences[0].Evidence
	f.allocs.tasks["p1"] = &nomad.Task{Namespace: "acme", Job: "service", Group: "web", Name: "main", Host: "h1", MilliCores: 2000, MemoryMiB: 64, Slots: 1, Count: 2}
	f.openMember("h1", f.key, "p1")
	st, err := f.api.GetStatement(f.t.Context(), &joulev1.GetStatementRequest{Account: "customer/acme"})
	f.ok(err)
	for _, entry := range st.Entries {
		if entry.Reason == "deposit" {
			f.depositEntry = entry.Seq
		}
	}
	e, err := f.api.ExplainLease(f.t.Context(), &joulev1.ExplainLeaseRequest{LeaseId: lease.LeaseId})
	f.ok(err)
	for _, entry := range e.Entries {
		if entry.Reason == "charge" {
			f.chargeEntry = entry.Seq
		}
	}
}

// state is what the ledger and its journal are at; entries alone, for what has
// reached the log and was refused there.
func (f *fixture) state(entriesAlone bool) string {
	f.t.Helper()
	f.ok(f.node.Read(f.t.Context(), func(*ledger.Ledger) error { return nil })) // everything is applied
	st := f.node.Status()
	if entriesAlone {
		orders := ledger.OrderID(0)
		f.ok(f.node.ReadHere(func(l *ledger.Ledger) { orders = l.OrderCount() }))
		return fmt.Sprint("entries ", st.Entries, ", orders ", orders)
	}
	return fmt.Sprintf("entries %d, index %d, digest %x", st.Entries, st.AppliedIndex, st.Digest)
}

// typed reports whether an error says its kind: a reason of the table, or the
// protocol's own refusal of what does not decode or is too large.
func typed(err error) bool {
	if e, ok := err.(*client.Error); ok {
		_, known := refusal.Of(e.Reason)
		return known
	}
	return false
}

// Bad input to any procedure gets a typed error, changes nothing and does not
// stop the server: garbage, what is too large, callers that are not known, keys
// used before, every field with hostile values. A new procedure needs a row in
// good.
func TestBadInputToEveryProcedure(t *testing.T) {
	f := start(t)
	f.evidenced()
	f.indebt()
	tokens := f.withTokens()
	f.srv.NoLimitOnRate()
	good := f.good()
	by := procedures(t)
	for procedure, m := range by {
		if !m.IsStreamingClient() && !m.IsStreamingServer() && !slices.Contains(unlisted, string(m.Name())) && !slices.ContainsFunc(good, func(g goodRequest) bool { return g.procedure() == procedure }) {
			t.Errorf("%s: has no good request in the table", procedure)
		}
	}
	token := func(g goodRequest) string { // two operators take turns, for manual fines
		if g.name == "ApproveFine" {
			return tokens["bob"]
		}
		return tokens["alice"]
	}
	for _, name := range []string{"alice", "bob"} {
		link := &ledger.CreateSignInLink{SignIn: ledger.SignIn{Person: name, TokenHash: [32]byte{1}, SecretHash: [32]byte{name[0]}}}
		res, err := f.node.Submit(t.Context(), ledger.Envelope{Key: "used", Command: link})
		f.ok(errors.Join(err, res.Err()))
	}
	for _, g := range good {
		m := by[g.procedure()]
		call := func(req proto.Message, token string) (proto.Message, error) {
			return f.call(g.procedure(), m, req, token)
		}
		keyed, changes := g.req.(interface{ GetKey() string })
		host := strings.HasPrefix(g.name, "HostService/")

		before := f.state(false)
		f.garbage(g.procedure(), token(g), m.Input().Fields().Len() > 0)
		if !host {
			if _, err := call(g.req, ""); reason(err) != joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED {
				t.Errorf("%s without a token: got %v", g.name, err)
			}
		}
		if now := f.state(false); now != before {
			t.Errorf("%s: what never should have reached the log changed it from %s to %s", g.name, before, now)
		}

		before = f.state(true)
		hostile(g.req, func(field string, bad proto.Message) {
			if slices.Contains(harmless, g.name+" "+field) {
				return
			}
			_, err := call(bad, token(g))
			switch {
			case err == nil && changes && f.state(true) != before:
				t.Errorf("%s with a hostile %s: it was taken: %.200v", g.name, field, bad)
				before = f.state(true)
			case err != nil && !typed(err):
				t.Errorf("%s with a hostile %s: got %T %v, want a typed error", g.name, field, err, err)
			}
		})
		if changes && keyed.GetKey() != "" {
			used := proto.Clone(g.req)
			used.ProtoReflect().Set(used.ProtoReflect().Descriptor().Fields().ByName("key"), protoreflect.ValueOfString("used"))
			if _, err := call(used, token(g)); reason(err) != joulev1.ErrorReason_ERROR_REASON_CONFLICT {
				t.Errorf("%s with a key of another command: got %v, want a conflict", g.name, err)
			}
		}
		if now := f.state(true); now != before {
			t.Errorf("%s: bad input took the journal from %s to %s", g.name, before, now)
		}

		// The good one is taken; the same again is the same, and moves nothing.
		first, err := call(g.req, token(g))
		if err != nil {
			t.Errorf("%s: the good request: %v", g.name, err)
			continue
		}
		before = f.state(true)
		again, err := call(g.req, token(g))
		if err != nil || changes && !proto.Equal(first, again) {
			t.Errorf("%s again: got %v, %v, want %v", g.name, again, err, first)
		}
		if now := f.state(true); now != before {
			t.Errorf("%s again: it took the journal from %s to %s", g.name, before, now)
		}
	}
}

// unlisted are procedures without a good request: no test should remove a server, and
// moving a slot takes hosts that run (see TestPools). Decisions need an order that waits.
// An invoice needs a month that is over (see TestInvoicesOfAMonth). A cashier's report has no key (see TestCashiersReport).

// Certificates need an authority (see package provision). A test message is sent at every call.
// An estimate and the market need Nomad, and a secret is removed only once (see TestCustomersDay). API keys are in Nomad (see TestModelServing).
// The gateways' ACME entries are in Nomad too (see TestWorld). A confirmation needs a recovery (see tools/servertorture).
var unlisted = []string{"ConfirmRecovery", "EstimateJob", "GetMarket", "RemoveSecret", "CreateApiKey", "RevokeApiKey", "ListApiKeys", "TestReceiver", "IssueInvoice", "CancelInvoice", "ReportCashier", "InviteServer", "AcceptServerInvitation", "InviteGateway", "AcceptGatewayInvitation", "GetAcmeEntry", "PutAcmeEntry", "GetCertificate", "InstallCertificate", "RemovePeer", "MoveSlot", "ApproveOrder", "RefuseOrder"}

// harmless are fields that may well have the value that hostile gives them.
var harmless = []string{
	"RestrictPayouts amount_nusd 9223372036854775807", "RestrictPayouts until_unix_ms 9223372036854775807",
	`GrantAccess subject "" of 0 bytes`, "GrantAccess credentials.expires_unix_ms 9223372036854775807", "RotateAccess credentials.expires_unix_ms 9223372036854775807",
	"SetOffer gpu_prices absent", `SetPayoutAddress to "" of 0 bytes`, "SetPayoutAddress auto_from_nj 9223372036854775807", `RequestWithdrawal to "" of 0 bytes`,
	`AddReceiver customer "" of 0 bytes`, `AddReceiver supplier "" of 0 bytes`,
	"ReportLease evidence absent", `SetCountry country "" of 0 bytes`,
	"SetBounds bounds.rate_ppm max", "SetApprovals policy.above_nusd 9223372036854775807",
	"SetRate nusd_per_joule 9223372036854775807", "SetStakePolicy policy.factor_ppm max", `CorrectDeposit to_customer "" of 0 bytes`,
	`CloseCustomer joule_to "" of 0 bytes`, `Bond ref "" of 0 bytes`, `StartWebSession browser "" of 0 bytes`, `IssueFine case.supplier "" of 0 bytes`,
	`HostService/CloseLease alloc_id "" of 0 bytes`, `HostService/CloseLease task "" of 0 bytes`, `HostService/CloseLease invocation "" of 0 bytes`}

// garbage sends what no client of ours would to a unary procedure. fields: it
// takes any.
func (f *fixture) garbage(procedure, token string, fields bool) {
	f.t.Helper()
	for _, body := range []struct{ kind, content string }{
		{"application/proto", "\xff\xff\xff\xff"}, {"application/proto", strings.Repeat("\x0a\x80", 40)},
		{"application/json", "{"}, {"application/json", "[]"}, {"application/json", "\xff"},
		{"application/proto", "\x0a\xa0\x8d\x06" + strings.Repeat("k", 100_000)},
		{"application/json", `{"key": "` + strings.Repeat("k", 200_000) + `"}`},
		{"text/plain", "x"}, {"application/json; charset=utf-16", "{}"},
	} {
		status, answer := f.post(procedure, body.kind, body.content, token)
		switch {
		case status == http.StatusOK && fields || status == http.StatusInternalServerError:
			f.t.Errorf("%s with %s %.20q: got HTTP status %d, %.200s", procedure, body.kind, body.content, status, answer)
		case status != http.StatusOK && status != http.StatusUnsupportedMediaType:
			f.typedAnswer(procedure, status, answer)
		}
	}
}

// typedAnswer checks that an error has the table's form: a detail with a
// reason, and the HTTP status that the reason's row says.
func (f *fixture) typedAnswer(procedure string, status int, answer string) {
	f.t.Helper()
	var e struct {
		Details []struct{ Type, Value string }
	}
	var detail joulev1.Error
	if err := json.Unmarshal([]byte(answer), &e); err != nil || len(e.Details) != 1 || e.Details[0].Type != "joule.v1.Error" {
		f.t.Errorf("%s: HTTP status %d with %.300s, want a joule.v1.Error", procedure, status, answer)
		return
	}
	b, err := base64.RawStdEncoding.DecodeString(e.Details[0].Value)
	f.ok(err)
	f.ok(proto.Unmarshal(b, &detail))
	if row, ok := refusal.Of(detail.Reason); !ok || row.HTTP() != status || detail.Message == "" {
		f.t.Errorf("%s: HTTP status %d with %v, the table says %d", procedure, status, &detail, row.HTTP())
	}
}

// post makes a raw call.
func (f *fixture) post(procedure, contentType, body, token string) (status int, answer string) {
	f.t.Helper()
	req, err := http.NewRequestWithContext(f.t.Context(), http.MethodPost, f.url+procedure, strings.NewReader(body))
	f.ok(err)
	req.Header.Set("Content-Type", contentType)
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := http.DefaultClient.Do(req)
	f.ok(err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	f.ok(err)
	return resp.StatusCode, string(b)
}

// hostile calls fn with copies of a message, each with one field (of it or of
// the messages in it) set to what no caller should send.
func hostile(m proto.Message, fn func(field string, bad proto.Message)) {
	n := 0
	var walk func(path string, at func(proto.Message) protoreflect.Message, d protoreflect.MessageDescriptor)
	walk = func(path string, at func(proto.Message) protoreflect.Message, d protoreflect.MessageDescriptor) {
		for i := range d.Fields().Len() {
			fd := d.Fields().Get(i)
			name := path + string(fd.Name())
			clone := func() proto.Message {
				bad := proto.Clone(m)
				if key := bad.ProtoReflect().Descriptor().Fields().ByName("key"); key != nil && name != "key" {
					n++ // a refusal is remembered under its key
					bad.ProtoReflect().Set(key, protoreflect.ValueOfString(fmt.Sprint(m.ProtoReflect().Descriptor().Name(), n)))
				}
				return bad
			}
			set := func(what string, v protoreflect.Value) {
				bad := clone()
				at(bad).Set(fd, v)
				fn(name+" "+what, bad)
			}
			switch {
			case fd.IsList():
				bad := clone()
				list := at(bad).Mutable(fd).List()
				for range 1000 {
					list.Append(list.NewElement())
				}
				fn(name+" of 1000", bad)
			case fd.Kind() == protoreflect.MessageKind:
				bad := clone()
				at(bad).Clear(fd)
				fn(name+" absent", bad)
				if at(m).Has(fd) {
					walk(name+".", func(p proto.Message) protoreflect.Message { return at(p).Mutable(fd).Message() }, fd.Message())
				}
			case fd.Kind() == protoreflect.StringKind:
				for _, s := range []string{"", strings.Repeat("x", 2000), "a\x00b", "../../etc/passwd\n", "🐘" + strings.Repeat("é", 300)} {
					if name == "key" && s != "" && len(s) <= ledger.KeyBytesMax {
						continue // a key may be any bytes
					}
					set(fmt.Sprintf("%.10q of %d bytes", s, len(s)), protoreflect.ValueOfString(s))
				}
			case fd.Kind() == protoreflect.BytesKind:
				for _, n := range []int{1, 31, 33, 5000} {
					set(fmt.Sprint("of ", n), protoreflect.ValueOfBytes(bytes.Repeat([]byte{1}, n)))
				}
			case fd.Kind() == protoreflect.EnumKind:
				for _, n := range []int32{99, -1, 256 + 1, 256 + 2, math.MaxInt32} {
					set(fmt.Sprint(n), protoreflect.ValueOfEnum(protoreflect.EnumNumber(n)))
				}
			case fd.Kind() == protoreflect.Int64Kind:
				for _, n := range []int64{-1, math.MinInt64, math.MaxInt64} {
					set(fmt.Sprint(n), protoreflect.ValueOfInt64(n))
				}
			case fd.Kind() == protoreflect.Uint64Kind:
				set("max", protoreflect.ValueOfUint64(math.MaxUint64))
			case fd.Kind() == protoreflect.Uint32Kind:
				set("max", protoreflect.ValueOfUint32(math.MaxUint32))
			}
		}
	}
	walk("", func(p proto.Message) protoreflect.Message { return p.ProtoReflect() }, m.ProtoReflect().Descriptor())
}

// A session that does not keep to the protocol ends with a typed error, and
// neither changes anything nor disturbs another.
func TestBadSessions(t *testing.T) {
	f := start(t)
	f.world()
	lease := f.openLease()
	good, err := f.connect("h2", "crowd", f.other)
	f.ok(err)
	before := f.state(false)
	for name, m := range map[string]*joulev1.SessionUp{
		"nothing":                     {},
		"a heartbeat first":           {Message: &joulev1.SessionUp_Heartbeat{Heartbeat: &joulev1.Heartbeat{Number: 1}}},
		"a batch first":               {Message: &joulev1.SessionUp_UsageBatch{UsageBatch: &joulev1.UsageBatch{Number: 1, Batch: []byte("x")}}},
		"a proof first":               {Message: &joulev1.SessionUp_Proof{Proof: &joulev1.Proof{Signature: make([]byte, 64)}}},
		"an unknown host":             {Message: &joulev1.SessionUp_Hello{Hello: &joulev1.Hello{Host: "nobody", Class: "crowd"}}},
		"another class":               {Message: &joulev1.SessionUp_Hello{Hello: &joulev1.Hello{Host: "h1", Class: "datacenter"}}},
		"a short incarnation":         {Message: &joulev1.SessionUp_Hello{Hello: &joulev1.Hello{Host: "h1", Class: "crowd", Incarnation: []byte{1}}}},
		"a hello beyond the limit":    {Message: &joulev1.SessionUp_Hello{Hello: &joulev1.Hello{Host: strings.Repeat("h", 2<<20)}}},
		"a host with a control code":  {Message: &joulev1.SessionUp_Hello{Hello: &joulev1.Hello{Host: "h1\x00"}}},
		"a name of the wrong letters": {Message: &joulev1.SessionUp_Hello{Hello: &joulev1.Hello{Host: "H1", Class: "crowd"}}},
	} {
		s, err := f.hosts().Session(t.Context())
		f.ok(err)
		s.Send(m) // a server that has ended the stream already makes it fail: Receive says why
		_, err = s.Receive()
		if err = client.Rebuild(f.url, err); err == nil || strings.Contains(err.Error(), "internal error") {
			t.Errorf("%s: got %v, want a typed error", name, err)
		}
		s.CloseRequest()
		s.CloseResponse()
	}
	if _, err := f.connect("h1", "crowd", f.other); reason(err) != joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED {
		t.Errorf("a session signed by another host: got %v", err)
	}
	// A hello with its proof that was overheard is of no use: the challenge is another one.
	hello := &joulev1.SessionUp{Message: &joulev1.SessionUp_Hello{Hello: &joulev1.Hello{Host: "h1", Class: "crowd", Incarnation: make([]byte, 16), BootId: make([]byte, 16)}}}
	var heard *joulev1.SessionUp
	for range 2 {
		s, err := f.hosts().Session(t.Context())
		f.ok(err)
		f.ok(s.Send(hello))
		m, err := s.Receive()
		f.ok(err)
		again := heard != nil
		if !again {
			heard = &joulev1.SessionUp{Message: &joulev1.SessionUp_Proof{Proof: &joulev1.Proof{
				Signature: ed25519.Sign(f.key, wire.SessionSigningBytes(m.GetChallenge().GetNonce(), "h1", make([]byte, 16)))}}}
		}
		f.ok(s.Send(heard))
		_, err = s.Receive()
		if again && reason(client.Rebuild(f.url, err)) != joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED || !again && err != nil {
			t.Errorf("a proof that was given before (%t): got %v", again, err)
		}
		f.ok(s.CloseRequest())
		_ = s.CloseResponse() // it says again why the server ended it
	}
	if got := f.srv.TurnedAway(); got["unauthenticated"] != 5 || got["invalid"] < 5 {
		t.Errorf("counted as %v, want 5 unauthenticated, and at least 5 invalid", got)
	}
	if now := f.state(false); now != before {
		t.Errorf("bad sessions changed the ledger from %s to %s", before, now)
	}
	b := good.batch(record(lease.LeaseId, 1, 10))
	if ack := good.send(b, f.signBy(b)); ack.Statuses[0] != joulev1.RecordStatus_RECORD_STATUS_WRONG_HOST {
		t.Errorf("the other host's session: got %v, want it served still", ack)
	}
}
