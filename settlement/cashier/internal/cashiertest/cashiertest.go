// Package cashiertest runs a cashier beside a real settlement server, both in the test's process.
package cashiertest

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/settlement/loopback"
)

// Unit is a dollar or a JOULE.
const Unit int64 = 1e9

// Must returns v, and panics with an error.
func Must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// Office is a server with the customer acme, and a cashier.
type Office struct {
	*testing.T
	Operator joulev1connect.SettlementServiceClient
	Cashier  *cashier.Cashier
	Desks    []*cashier.Desk

	till joulev1connect.SettlementServiceClient
	stop func()
}

// New starts the server. The test runs in parallel with others.
func New(t *testing.T) *Office {
	t.Parallel()
	cfg := daemon.Default()
	cfg.DataDir = filepath.Join(t.TempDir(), "data")
	cfg.Listen, cfg.RaftAddr, cfg.Nomad = Must(loopback.Reserve()), Must(loopback.Reserve()), "http://"+Must(loopback.Reserve())
	ready, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		ended <- daemon.Run(t.Context(), cfg, "test", slog.New(slog.DiscardHandler), func(string) { close(ready) })
	}()
	select {
	case <-ready:
	case err := <-ended:
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})

	url := "http://" + cfg.Listen
	o := &Office{T: t, Operator: Must(client.Dial(url, "")), stop: func() {}}
	o.Until("the server leads", func() bool {
		_, err := o.Operator.CreateCustomer(t.Context(), &joulev1.CreateCustomerRequest{Key: "acme", Name: "acme", Namespace: "acme"})
		return err == nil
	})
	o.Operator = o.grant(url, "operator")
	o.till = o.grant(url, "cashier")
	return o
}

func (o *Office) grant(url, role string) joulev1connect.SettlementServiceClient {
	token := rand.Text()
	hash := sha256.Sum256([]byte(token))
	Must(o.Operator.GrantAccess(o.Context(), &joulev1.GrantAccessRequest{Key: token, Name: role, Role: role, Credentials: &joulev1.Credentials{TokenSha256: hash[:]}}))
	return Must(client.Dial(url, "", client.WithToken(token)))
}

// Start runs a cashier on the store in a directory, in place of the one that runs. It waits for the first round,
// and for the daily comparison that a new store begins with.
func (o *Office) Start(dir string, providers ...cashier.Provider) {
	o.stop()
	log := slog.New(slog.DiscardHandler)
	store := Must(cashier.OpenStore(dir, log))
	c := &cashier.Cashier{Store: store, Books: &cashier.Books{API: o.till, Store: store}, Log: log}
	o.Cashier, o.Desks = c, nil
	for _, p := range providers {
		o.Desks = append(o.Desks, c.Add(p, 20*time.Millisecond))
	}
	ctx, cancel := context.WithCancel(o.Context())
	var running sync.WaitGroup
	running.Go(func() { c.Run(ctx) })
	o.stop = func() {
		cancel()
		running.Wait()
		_ = store.Close()
	}
	o.Cleanup(o.stop)
	o.Until("each provider is compared", func() bool {
		for _, p := range Must(c.Status()).Providers {
			if p.Compared.At.IsZero() {
				return false
			}
		}
		return true
	})
	o.Rounds(1)
}

// Rounds has each desk make some more rounds.
func (o *Office) Rounds(n int) {
	o.Helper()
	for range n {
		for _, d := range o.Desks {
			if err := d.Change(o.Context(), func(*cashier.Tx) {}); err != nil {
				o.Fatal(err)
			}
		}
	}
}

// Until waits for a condition.
func (o *Office) Until(what string, done func() bool) {
	o.Helper()
	for end := time.Now().Add(time.Minute); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().Before(end) {
			continue
		}
		if o.Cashier != nil {
			o.Log(o.Status())
		}
		o.Fatalf("waited in vain until %s", what)
	}
}

// Status returns the providers' troubles and the open items, as text.
func (o *Office) Status() string {
	status := Must(o.Cashier.Status())
	var text strings.Builder
	for _, p := range status.Providers {
		text.WriteString(p.Trouble)
	}
	for _, it := range status.Items {
		_, _ = fmt.Fprintf(&text, "\n%s %s %s held=%v: %s", it.ID, it.State, it.Amount, it.Held, it.Note)
	}
	return text.String()
}

// AwaitStatus waits until the status has a text; with "" until it is empty.
func (o *Office) AwaitStatus(text string) {
	o.Helper()
	o.Until(fmt.Sprintf("the status has %q", text), func() bool {
		status := o.Status()
		return status == text || text != "" && strings.Contains(status, text)
	})
}

// AwaitDollars waits until an account has a balance in USD.
func (o *Office) AwaitDollars(account string, dollars int64) {
	o.Helper()
	o.Until(fmt.Sprint(account, " has ", dollars), func() bool {
		accounts := Must(o.Operator.ListAccounts(o.Context(), &joulev1.ListAccountsRequest{Prefix: account})).Accounts
		return slices.ContainsFunc(accounts, func(a *joulev1.Account) bool {
			return a.Name == account && a.Currency == joulev1.Currency_CURRENCY_USD && a.Balance == dollars*Unit
		})
	})
}

// Deposit gives acme money by hand.
func (o *Office) Deposit(cur joulev1.Currency, units int64) {
	Must(o.Operator.Deposit(o.Context(), &joulev1.DepositRequest{Key: rand.Text(), Customer: "acme", Currency: cur, Amount: units * Unit, Ref: rand.Text()}))
}

// Withdraw requests a withdrawal of acme.
func (o *Office) Withdraw(cur joulev1.Currency, units int64, to string) error {
	_, err := o.Operator.RequestWithdrawal(o.Context(), &joulev1.RequestWithdrawalRequest{Key: rand.Text(), Party: joulev1.Party_PARTY_CUSTOMER, Name: "acme", Currency: cur, Amount: units * Unit, To: to})
	return err
}

// Decide gives a person's word on an item.
func (o *Office) Decide(action cashier.Action, id, value string) {
	Must(o.Cashier.Decide(o.Context(), cashier.Decision{ID: id, Action: action, Value: value}))
}

// WantReconciled fails the test if a comparison finds a difference.
func (o *Office) WantReconciled() {
	o.Helper()
	for _, c := range Must(o.Cashier.Compare(o.Context())) {
		if len(c.Differences) > 0 {
			o.Errorf("the comparison finds %+v", c)
		}
	}
}
