package server_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"golang.org/x/crypto/ssh"
	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/order"
	"github.com/joulecloud/joule/settlement/wire"
)

// callSigned makes a request as a person of ledgertest, and signs it if the server asks.
func (f *fixture) callSigned(by string, g goodRequest) (proto.Message, error) {
	hc, err := client.HTTPClient(f.url, "")
	f.ok(err)
	defer hc.CloseIdleConnections()
	c := connect.NewClient[anyMessage, anyMessage](hc, f.url+g.procedure(), connect.WithCodec(descriptorCodec{procedures(f.t)[g.procedure()]}), connect.WithInterceptors(client.Errors(f.url)))
	send := func(signature string) (*connect.Response[anyMessage], error) {
		r := connect.NewRequest(&anyMessage{g.req})
		r.Header().Set("Authorization", "Bearer "+ledgertest.Token(by))
		r.Header().Set(order.SignatureHeader, signature)
		return c.CallUnary(context.Background(), r)
	}
	resp, err := send("")
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Sign != nil {
		signer, keyErr := ssh.NewSignerFromKey(ledgertest.Key(by))
		signature, signErr := order.Sign(signer, g.req.(order.Request), refusal.Sign)
		f.ok(errors.Join(keyErr, signErr))
		resp, err = send(signature)
	}
	if err != nil {
		return nil, err
	}
	return resp.Msg.m, nil
}

// Under two signatures every procedure still works. Each order that waits has the effect that
// was shown, and every order has words.
func TestEveryProcedureUnderSignedApprovals(t *testing.T) {
	f := start(t)
	f.evidenced()
	f.indebt()
	f.srv.NoLimitOnRate()
	for _, cmd := range []ledger.Command{ledgertest.Grant("ann", ledger.RoleOperator, ""), ledgertest.Grant("bob", ledger.RoleOperator, ""),
		&ledger.SetApprovals{ApprovalPolicy: ledger.ApprovalPolicy{Operators: 2, Signed: true}}} {
		res, err := f.node.Submit(t.Context(), ledger.Envelope{Key: order.Describe(cmd)[:12], Command: cmd})
		f.ok(errors.Join(err, res.Err()))
	}
	balances := func() map[string]int64 {
		r, err := f.api.ListAccounts(t.Context(), &joulev1.ListAccountsRequest{})
		f.ok(err)
		all := map[string]int64{}
		for _, a := range r.Accounts {
			all[a.Name+a.Currency.String()] = a.Balance
		}
		return all
	}
	var waited []string
	for _, g := range f.good() {
		by := map[bool]string{false: "ann", true: "bob"}[g.name == "ApproveFine"]
		want := balances()
		_, err := f.callSigned(by, g)
		if waiting, ok := errors.AsType[*client.Error](err); ok && waiting.Order != 0 {
			waited = append(waited, g.name)
			shown, getErr := f.api.GetOrder(t.Context(), &joulev1.GetOrderRequest{OrderId: waiting.Order})
			f.ok(getErr)
			for _, b := range shown.Effect.Balances {
				if want[b.Account+b.Currency.String()] != b.Before {
					t.Errorf("%s: shown was %v", g.name, b)
				}
				want[b.Account+b.Currency.String()] = b.After
			}
			cmd, decodeErr := wire.DecodeCommand(shown.Order.Command)
			f.ok(decodeErr)
			hash := ledger.CommandHash(cmd)
			_, err = f.callSigned("bob", goodRequest{name: "ApproveOrder", req: &joulev1.ApproveOrderRequest{Key: "yes-" + g.req.(order.Request).GetKey(), OrderId: waiting.Order, CommandSha256: hash[:]}})
			f.ok(err)
			_, err = f.callSigned(by, g) // the repeat gets the real answer
			for account, got := range balances() {
				if got != want[account] {
					t.Errorf("%s: %s has %d, shown was %d", g.name, account, got, want[account])
				}
			}
		}
		if err != nil {
			t.Errorf("%s: %v", g.name, err)
		}
	}
	const want = "SetPolicy Deposit Mint Withdraw RequestWithdrawal ConfirmWithdrawal ConfirmBatch RequestWithdrawal FailWithdrawal " +
		"SetPayoutAddress RequestWithdrawal CancelWithdrawal RequestWithdrawal RequestWithdrawal StartPayout ReversePayment SupplierDeposit SetRateGuard OverrideRate SetRate " +
		"CorrectLease CorrectDeposit CloseCustomer SetCreditLine WriteOffDebt ResumeSupplier SetDollarPayouts SetEarnedStake SetStakePolicy BuyStake SetFineSchedule GrantAccess RotateAccess RevokeAccess SetBounds SetApprovals"
	if got := strings.Join(waited, " "); got != want {
		t.Errorf("waited: %s\nwant:   %s", got, want)
	}
	log, err := f.api.ListOrders(t.Context(), &joulev1.ListOrdersRequest{})
	f.ok(err)
	for _, o := range log.Orders {
		if strings.Contains(o.Text, "ledger.") || strings.Contains(o.Text, "%!") {
			t.Errorf("order %d has no words: %s", o.Id, o.Text)
		}
	}
}
