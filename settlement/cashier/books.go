package cashier

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"

	"connectrpc.com/connect"
	"golang.org/x/crypto/ssh"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/order"
)

// CallTimeout is how long the cashier waits for an answer before it asks again.
const CallTimeout = 30 * time.Second

// Books is the ledger, as a cashier's token reaches it.
type Books struct {
	API    joulev1connect.SettlementServiceClient
	Signer ssh.Signer // nil: the cashier has no key
	Store  *Store
}

func call[Req, Resp any](ctx context.Context, method func(context.Context, Req) (Resp, error), req Req) (Resp, error) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	return method(ctx, req)
}

// give sends an order, and repeats it signed if the servers ask for that.
func give[Req order.Request, Resp any](ctx context.Context, b *Books, method func(context.Context, Req) (Resp, error), req Req) error {
	_, err := call(ctx, method, req)
	refusal, ok := errors.AsType[*client.Error](err)
	if !ok || refusal.Sign == nil {
		return err
	}
	if b.Signer == nil {
		return errors.New("ssh_key_file: required, since orders must be signed")
	}
	if err := b.pinCluster(refusal.Sign.ClusterId); err != nil {
		return err
	}
	signature, err := order.Sign(b.Signer, req, refusal.Sign)
	if err != nil {
		return err
	}
	ctx, info := connect.NewClientContext(ctx)
	info.RequestHeader().Set(order.SignatureHeader, signature)
	_, err = call(ctx, method, req)
	return err
}

func (b *Books) pinCluster(id []byte) error { return b.Store.Pin("cluster", fmt.Sprintf("%x", id)) }

// name returns the cashier's name in the ledger. It refuses an operator's token, whose orders would count as
// an approval, and one from a tokens_file, whose payouts the ledger doesn't protect (rule M13).
func (b *Books) name(ctx context.Context) (string, error) {
	me, err := call(ctx, b.API.WhoAmI, &joulev1.WhoAmIRequest{})
	if err != nil {
		return "", err
	}
	if p := me.GetPerson(); p.GetRole() != "cashier" || p.GetCreatedUnixMs() == 0 {
		return "", fmt.Errorf("token_file: want a token from `joule access create NAME --role cashier`, got that of %s %q", p.GetRole(), p.GetName())
	}
	return me.Person.Name, b.pinCluster(me.ClusterId)
}

// Cluster returns the id of the cluster that the store belongs to.
func (b *Books) Cluster() (id string, _ error) {
	err := b.Store.Do(func(tx *Tx) {
		id, _ = pins.Get(tx, "cluster")
		if id == "" {
			tx.Fail(errors.New("no server has accepted the cashier yet"))
		}
	})
	return id, err
}

// reasonOf returns why the servers refused a call; 0 if they didn't.
func reasonOf(err error) joulev1.ErrorReason {
	if refusal, ok := errors.AsType[*client.Error](err); ok {
		return refusal.Reason
	}
	return 0
}

// orderKey returns the idempotency key of an item's next order.
func orderKey(it *Item, variant int) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %s %d", it.Key, it.State, variant))
	return fmt.Sprintf("cashier-%x", sum[:16])
}

// asWhy makes a provider's text fit the ledger's field for reasons.
func asWhy(text string) string {
	const bytesMax = 256
	text = strings.Join(strings.FieldsFunc(text, unicode.IsControl), " ")
	text = strings.ToValidUTF8(text[:min(len(text), bytesMax)], "")
	if text == "" {
		return "no reason given"
	}
	return text
}

// openWithdrawals returns the withdrawals that haven't ended, oldest first.
func (b *Books) openWithdrawals(ctx context.Context) (all []*joulev1.Withdrawal, _ error) {
	req := &joulev1.ListWithdrawalsRequest{OpenOnly: true}
	for {
		page, err := call(ctx, b.API.ListWithdrawals, req)
		all = append(all, page.GetWithdrawals()...)
		if !page.GetMore() {
			return all, err
		}
		req.AfterId = all[len(all)-1].Id
	}
}

// withdrawal returns a payout's withdrawal, or nil if the ledger doesn't have it.
func (b *Books) withdrawal(ctx context.Context, it *Item) (*joulev1.Withdrawal, error) {
	page, err := call(ctx, b.API.ListWithdrawals, &joulev1.ListWithdrawalsRequest{AfterId: it.Withdrawal - 1, PageSize: 1})
	if list := page.GetWithdrawals(); len(list) == 1 && list[0].RequestedUnixMs == it.RequestedMs {
		return list[0], nil
	}
	return nil, err
}

// payments visits all money that came in or went out.
func (b *Books) payments(ctx context.Context, visit func(*joulev1.Payment)) error {
	return b.paymentsOf(ctx, "", visit)
}

// paymentsOf visits the payments of a customer's account, or with "" all.
func (b *Books) paymentsOf(ctx context.Context, account string, visit func(*joulev1.Payment)) error {
	req := &joulev1.ListPaymentsRequest{Customer: strings.TrimPrefix(account, "customer/"), Limit: 1000}
	for {
		page, err := call(ctx, b.API.ListPayments, req)
		for _, p := range page.GetPayments() {
			visit(p)
			req.BeforeEntry = p.Entry
		}
		if !page.GetMore() {
			return err
		}
	}
}

// Customers returns the names of all customers.
func (b *Books) Customers(ctx context.Context) (names []string, _ error) {
	req := &joulev1.ListCustomersRequest{}
	for {
		page, err := call(ctx, b.API.ListCustomers, req)
		for _, c := range page.GetCustomers() {
			names, req.AfterId = append(names, c.Name), c.Id
		}
		if !page.GetMore() {
			return names, err
		}
	}
}

// TakesUSD reports whether a customer exists, isn't closed, and has a use for dollars.
func (b *Books) TakesUSD(ctx context.Context, customer string) (bool, error) {
	page, err := call(ctx, b.API.ListCustomers, &joulev1.ListCustomersRequest{Customer: customer})
	if reasonOf(err) == joulev1.ErrorReason_ERROR_REASON_NOT_FOUND {
		return false, nil
	}
	list := page.GetCustomers()
	return len(list) == 1 && list[0].Status != "closed" && (list[0].PayIn == joulev1.Currency_CURRENCY_USD || list[0].DebtNusd > 0), err
}

// Owners returns the accounts that have each remembered address, by the address in lower case.
func (b *Books) Owners(ctx context.Context, cur money.Currency) (map[string][]string, error) {
	owners, req := map[string][]string{}, &joulev1.ListPayoutAddressesRequest{Currency: joulev1.Currency(cur)}
	for {
		page, err := call(ctx, b.API.ListPayoutAddresses, req)
		for _, a := range page.GetAddresses() {
			to := strings.ToLower(a.To)
			owners[to] = append(owners[to], a.Account)
		}
		if !page.GetMore() {
			return owners, err
		}
		req.AfterId = page.NextAfterId
	}
}
