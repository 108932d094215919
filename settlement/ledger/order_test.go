package ledger_test

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
)

// office is a ledger with the operators ann, bob and cat, and the cashier till. Every command
// goes to a ledger that was restored from the last one's snapshot.
type office struct{ *bench }

func newOffice(t *testing.T, policy ledger.ApprovalPolicy) office {
	o := office{newBench(t, ledger.USD, ledger.Prices{Base: usd})}
	for _, cmd := range []ledger.Command{&ledger.ReviseRules{}, &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1000 * usd, Ref: "first"}, &ledger.Mint{Amount: 1000 * joule, Ref: "first"},
		ledgertest.Grant("ann", ledger.RoleOperator, ""), ledgertest.Grant("bob", ledger.RoleOperator, ""), ledgertest.Grant("cat", ledger.RoleOperator, ""),
		ledgertest.Grant("till", ledger.RoleCashier, ""), &ledger.SetApprovals{ApprovalPolicy: policy}} {
		o.must(cmd)
	}
	return o
}

// send applies a command and checks its code and message. A refusal must change nothing.
func (o office) send(key string, cmd ledger.Command, want ledger.Code, says string) ledger.Result {
	o.t.Helper()
	o.must(&ledger.Tick{})
	o.l = throughSnapshot(o.t, o.l)
	before := snapshotBytes(o.t, o.l)
	res := o.l.Apply(o.now, &ledger.Envelope{Key: key, Command: cmd})
	if res.Code != want || !strings.Contains(res.Msg, says) {
		o.t.Fatalf("%T: got %v %q, want %v %q", ledger.Unwrap(cmd), res.Code, res.Msg, want, says)
	}
	if want != ledger.CodeOK && want != ledger.CodeWaiting && !bytes.Equal(before, snapshotBytes(o.t, o.l)) {
		o.t.Errorf("%T was refused, and changed the ledger", ledger.Unwrap(cmd))
	}
	return res
}

// order wraps a command under a person's name, signed if the policy asks for that.
func (o office) order(key, by string, cmd ledger.Command) *ledger.Order {
	order := ledgertest.Signed(o.l.Controls().Cluster, o.now, key, by, cmd)
	if p, ok := o.l.Person(by); ok {
		order.Role = p.Role
	}
	if !o.l.Controls().Approvals.Signed {
		order.Signature = ledger.Signature{}
	}
	return order
}

func (o office) give(by string, cmd ledger.Command, want ledger.Code) ledger.OrderID {
	o.t.Helper()
	key := fmt.Sprint("order-", o.key)
	o.send(key, o.order(key, by, cmd), want, "")
	return o.l.OrderCount()
}

func (o office) approve(by string, id ledger.OrderID, want ledger.Code) {
	o.t.Helper()
	r, _ := o.l.Order(id)
	o.give(by, &ledger.Approve{Order: id, Hash: ledger.CommandHash(r.Command)}, want)
}

// agree has ann give a command and bob approve it.
func (o office) agree(cmd ledger.Command) {
	o.t.Helper()
	o.approve("bob", o.give("ann", cmd, ledger.CodeWaiting), ledger.CodeOK)
}

func (o office) wantBalance(dollars int64) {
	o.t.Helper()
	if got := o.balance("customer/acme", ledger.USD); got != dollars*usd {
		o.t.Errorf("acme has %d nUSD, want %d USD", got, dollars)
	}
}

func (o office) wantState(id ledger.OrderID, want ledger.OrderState) {
	o.t.Helper()
	if r, _ := o.l.Order(id); r.StateAt(o.now) != want || slices.Contains(o.l.WaitingOrders(o.now), id) != (want == ledger.OrderWaiting) {
		o.t.Errorf("order %d is %s, want %s; waiting: %d", id, r.StateAt(o.now), want, o.l.WaitingOrders(o.now))
	}
}

func payOut(dollars int64, ref string) ledger.Command {
	return &ledger.BookOnce{Command: &ledger.Withdraw{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: dollars * usd, Ref: ref}}
}

func TestO1_OrdersHaveNames(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 1})
	o.send("old", payOut(1, "a"), ledger.CodeOK, "")
	o.send("old", o.order("old", "ann", payOut(1, "a")), ledger.CodeOK, "") // repeated after an upgrade
	o.wantBalance(999)
	if r, _ := o.l.Order(o.give("till", payOut(500, "b"), ledger.CodeOK)); r.By != "till" || r.Given != o.now || o.l.OrderCount() != 1 {
		t.Errorf("got %+v of %d", r, o.l.OrderCount())
	}
	o.give("till", &ledger.Mint{Amount: 1, Ref: "m"}, ledger.CodeForbidden)
	o.give("ann", &ledger.WriteOff{Customer: "acme", Operator: "bob", Why: "x"}, ledger.CodeForbidden)
	o.give("ann", ledgertest.Grant("till", ledger.RoleAuditor, ""), ledger.CodeExists)
	o.give("ann", ledgertest.Grant("ci", ledger.RoleCustomer, "nobody"), ledger.CodeNotFound)
	o.give("ann", &ledger.RotateAccess{Name: "bob", Credentials: ledger.Credentials{PublicKey: ledgertest.Grant("ann", 0, "").PublicKey}}, ledger.CodeExists)
	o.give("till", &ledger.RotateAccess{Name: "till", Credentials: ledger.Credentials{TokenHash: [32]byte{1}}}, ledger.CodeOK)
	if _, ok := o.l.PersonByToken(ledgertest.Grant("till", 0, "").TokenHash); ok {
		t.Error("a rotated token is still known")
	}
	o.give("ann", &ledger.RevokeAccess{Name: "till"}, ledger.CodeOK)
	o.give("till", payOut(1, "c"), ledger.CodeForbidden)
	o.give("ann", &ledger.RotateAccess{Name: "till", Credentials: ledger.Credentials{TokenHash: [32]byte{2}}}, ledger.CodeClosed)
}

func TestO2_TwoForMoney(t *testing.T) {
	for _, signed := range []bool{false, true} {
		o := newOffice(t, ledger.ApprovalPolicy{Operators: 2, Above: 100 * usd, Signed: signed})
		o.give("ann", payOut(100, "at the limit"), ledger.CodeOK)
		o.give("ann", &ledger.Mint{Amount: 2000 * joule, Ref: "worth 100 USD"}, ledger.CodeOK)
		lapses := o.give("ann", &ledger.Mint{Amount: 2000*joule + 1, Ref: "more"}, ledger.CodeWaiting)

		large := o.order("large", "ann", payOut(600, "large"))
		id := ledger.OrderID(o.send("large", large, ledger.CodeWaiting, "1 of 2").ID)
		o.send("large", large, ledger.CodeWaiting, fmt.Sprint("order ", id))
		o.send("large", &ledger.CreateSupplier{Name: "other"}, ledger.CodeConflict, "another input")
		o.approve("ann", id, ledger.CodeSameOperator)
		o.approve("till", id, ledger.CodeForbidden)
		o.give("bob", &ledger.Approve{Order: id, Hash: ledger.CommandHash(payOut(6, "large"))}, ledger.CodeInvalid)
		o.wantBalance(900)
		o.approve("bob", id, ledger.CodeOK)
		o.approve("cat", id, ledger.CodeClosed)
		o.send("large", large, ledger.CodeOK, "")
		o.wantBalance(300)

		tooMuch := o.order("too much", "ann", payOut(301, "x"))
		id = ledger.OrderID(o.send("too much", tooMuch, ledger.CodeWaiting, "").ID)
		o.approve("bob", id, ledger.CodeInsufficient)
		o.give("bob", &ledger.RefuseOrder{Order: id, Operator: "bob", Why: "no"}, ledger.CodeOK)
		o.send("too much", tooMuch, ledger.CodeClosed, "refused")

		id = o.give("till", payOut(200, "a cashier is no operator"), ledger.CodeWaiting)
		o.approve("cat", id, ledger.CodeOK)
		o.approve("cat", id, ledger.CodeSameOperator)
		o.agree(&ledger.RevokeAccess{Name: "cat"})
		o.approve("ann", id, ledger.CodeOK)
		o.wantState(id, ledger.OrderWaiting) // cat's yes no longer counts
		o.approve("bob", id, ledger.CodeOK)
		o.wantBalance(100)

		o.now += ledger.ApprovalWindowMs - 1
		o.wantState(lapses, ledger.OrderWaiting)
		o.now++
		o.approve("bob", lapses, ledger.CodeClosed)
		o.wantState(lapses, ledger.OrderLapsed)
	}
}

// Rule O3: under signatures the commands in testdata/unsigned.golden, and no others, can be given without one.
func TestWhatNeedsNoSignature(t *testing.T) {
	const golden = "testdata/unsigned.golden"
	var free []string
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 2, Above: 100 * usd, Signed: true})
	for _, cmd := range ledgertest.Commands() {
		if cmd.Kind() != ledger.KindOrder && o.apply(cmd).Code != ledger.CodeSignature {
			free = append(free, strings.TrimPrefix(fmt.Sprintf("%T\n", cmd), "*ledger."))
		}
	}
	slices.Sort(free)
	got := strings.Join(slices.Compact(free), "")
	if *update {
		if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil || got != string(want) {
		t.Errorf("these need no signature, unlike %s (%v); if that is meant, run with -update:\n%s", golden, err, got)
	}
}

func TestO3_Signatures(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 2, Above: 100 * usd})
	unsigned := o.give("ann", payOut(200, "from before"), ledger.CodeWaiting)
	o.agree(&ledger.SetApprovals{ApprovalPolicy: ledger.ApprovalPolicy{Operators: 2, Above: 100 * usd, Signed: true}})
	o.approve("bob", unsigned, ledger.CodeOK)
	o.wantState(unsigned, ledger.OrderWaiting)

	cluster, cmd := o.l.Controls().Cluster, payOut(1, "small")
	for says, spoil := range map[string]func(*ledger.Order){
		"must be signed with":     func(x *ledger.Order) { x.Signature = ledger.Signature{} },
		"has no SSH key":          func(x *ledger.Order) { x.By = "from-the-file" },
		"by another key":          func(x *ledger.Order) { x.By = "bob" },
		"for other values":        func(x *ledger.Order) { x.Command = payOut(2, "small") },
		"is for cluster 01":       func(x *ledger.Order) { *x = *ledgertest.Signed(ledger.ClusterID{1}, o.now, "k", "ann", cmd) },
		"another idempotency key": func(x *ledger.Order) { *x = *ledgertest.Signed(cluster, o.now, "replayed", "ann", cmd) },
		"sign again": func(x *ledger.Order) {
			*x = *ledgertest.Signed(cluster, o.now-ledger.SignatureAgeMsMax-1, "k", "ann", cmd)
		},
	} {
		order := o.order("k", "ann", cmd)
		spoil(order)
		o.send("k", order, ledger.CodeSignature, says)
	}
	o.send("k", ledgertest.Signed(cluster, o.now, "k", "till", &ledger.Mint{Amount: 1, Ref: "m"}), ledger.CodeForbidden, "has the role cashier")
	o.wantBalance(1000)

	o.agree(&ledger.RotateAccess{Name: "cat", Credentials: ledger.Credentials{Expires: o.now + 1000}})
	o.now += 1000
	o.send("k", o.order("k", "cat", cmd), ledger.CodeForbidden, "expired")

	// The operators can't lock themselves out.
	o.approve("bob", o.give("ann", &ledger.RevokeAccess{Name: "bob"}, ledger.CodeWaiting), ledger.CodeForbidden)
	o.approve("bob", o.give("ann", &ledger.SetApprovals{ApprovalPolicy: ledger.ApprovalPolicy{Operators: 3, Signed: true}}, ledger.CodeWaiting), ledger.CodeInsufficient)

	// A customer's own withdrawal never waits, and needs a signature once the customer has a key.
	own := &ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: 400 * usd, To: "iban"}
	o.send("w1", &ledger.Order{By: "from-the-file", Role: ledger.RoleCustomer, Command: own}, ledger.CodeOK, "")
	o.agree(ledgertest.Grant("cfo", ledger.RoleCustomer, "acme"))
	o.send("w2", &ledger.Order{By: "from-the-file", Role: ledger.RoleCustomer, Command: own}, ledger.CodeSignature, "")
	o.give("cfo", own, ledger.CodeOK)
	o.give("ann", &ledger.ConfirmBatch{Withdrawals: []ledger.WithdrawalID{1, 2}, Ref: "paid"}, ledger.CodeWaiting)
}

// Rule F3: a proposed fine is an order that waits, whichever command decides it.
func TestFinesWaitAsOrders(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 1})
	propose := func() (ledger.OrderID, ledger.FineID) {
		offence := ledger.FineCase{Supplier: "west-dc", Reason: ledger.FineBreach, Evidence: []ledger.Evidence{{Entry: o.l.EntryCount()}}}
		id := o.give("ann", &ledger.ProposeFine{FineCase: offence, Operator: "ann", Why: "mined"}, ledger.CodeOK)
		return id, o.l.FineCount()
	}
	want := func(id ledger.OrderID, order ledger.OrderState, fine ledger.FineState) {
		t.Helper()
		o.wantState(id, order)
		if f, _ := o.l.Fine(o.l.FineCount()); f.State != fine {
			t.Errorf("the fine is %s, want %s", f.State, fine)
		}
	}
	id, fine := propose()
	o.give("ann", &ledger.ApproveFine{Fine: fine, Operator: "ann"}, ledger.CodeSameOperator)
	o.approve("bob", id, ledger.CodeOK)
	want(id, ledger.OrderDone, ledger.FineInEscrow)
	id, _ = propose()
	o.give("bob", &ledger.RefuseOrder{Order: id, Operator: "bob", Why: "no"}, ledger.CodeOK)
	want(id, ledger.OrderRefused, ledger.FineVoided)
	id, fine = propose()
	o.give("bob", &ledger.VoidFine{Fine: fine, Operator: "bob", Why: "no"}, ledger.CodeOK)
	want(id, ledger.OrderRefused, ledger.FineVoided)

	o.give("ann", &ledger.SetApprovals{ApprovalPolicy: ledger.ApprovalPolicy{Operators: 3, Signed: true}}, ledger.CodeOK)
	id, fine = propose()
	o.give("bob", &ledger.ApproveFine{Fine: fine, Operator: "bob"}, ledger.CodeOK)
	want(id, ledger.OrderWaiting, ledger.FineProposedState)
	o.give("cat", &ledger.ApproveFine{Fine: fine, Operator: "cat"}, ledger.CodeOK)
	want(id, ledger.OrderDone, ledger.FineInEscrow)
}

func TestO4_Bounds(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 1, Signed: true})
	stake := func(factorPPM uint32) ledger.Command {
		return &ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{FactorPPM: factorPPM, UnbondMs: 86_400_000}}
	}
	o.open("a1") // worth 1 USD an hour
	o.give("ann", &ledger.BuyStake{Supplier: "west-dc", Paid: usd, Ref: "stake"}, ledger.CodeOK)
	o.give("ann", &ledger.SetBounds{Bounds: ledger.Bounds{RatePPM: 250_000, KeepSuppliers: true}}, ledger.CodeOK)
	o.give("ann", stake(1_000_001), ledger.CodeStake)
	o.give("ann", stake(1_000_000), ledger.CodeOK)
	for rate, want := range map[ledger.NUSD]ledger.Code{500_000: ledger.CodeForbidden, 39_999_999: ledger.CodeForbidden, 40_000_000: ledger.CodeStake, 62_500_001: ledger.CodeForbidden, 0: ledger.CodeInvalid} {
		o.give("ann", &ledger.SetRate{NUSDPerJoule: rate}, want)
	}
	o.give("ann", &ledger.SetRate{NUSDPerJoule: 62_500_000}, ledger.CodeOK)
	// A feed can't walk away from the signed rate in small steps.
	o.send("f1", &ledger.ProposeRate{NUSDPerJoule: 75_000_000}, ledger.CodeOK, "")
	o.send("f2", &ledger.ProposeRate{NUSDPerJoule: 80_000_000}, ledger.CodeForbidden, "bound")
}

func TestWaitingOrdersAreBounded(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 2})
	o.give("till", payOut(1, strings.Repeat("x", 10_000)), ledger.CodeInvalid)
	for i := range ledger.WaitingPerPerson {
		o.l.Apply(o.now, &ledger.Envelope{Key: fmt.Sprint(i), Command: &ledger.Order{By: "till", Role: ledger.RoleCashier, Command: payOut(1, "x")}})
	}
	o.give("till", payOut(1, "x"), ledger.CodeInsufficient)
	o.give("ann", payOut(1, "x"), ledger.CodeWaiting)
}

func TestO2_NobodyVetoesTheirOwnRemoval(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 2})
	for _, cmd := range []ledger.Command{&ledger.RotateAccess{Name: "cat", Credentials: ledger.Credentials{TokenHash: [32]byte{1}}}, &ledger.RevokeAccess{Name: "cat"}} {
		id := o.give("ann", cmd, ledger.CodeWaiting)
		o.give("cat", &ledger.RefuseOrder{Order: id, Operator: "cat", Why: "no"}, ledger.CodeForbidden)
		o.approve("bob", id, ledger.CodeOK)
	}
}
