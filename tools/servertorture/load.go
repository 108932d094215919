package servertorture

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"github.com/anishathalye/porcupine"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/refusal"
)

// What a client does with its account.
type input struct {
	kind   byte // 'd'eposit, 'w'ithdraw, a consistent 'r'ead, a default read on the 'l'eader's word
	amount int64
}

type output struct {
	refused bool  // of a withdrawal
	balance int64 // of a read
}

// model is an account: a balance from 0 that never goes below it.
var model = porcupine.Model{
	Init: func() any { return int64(0) },
	Step: func(state, in, out any) (bool, any) {
		have, i, o := state.(int64), in.(input), out.(output)
		switch i.kind {
		case 'd':
			return true, have + i.amount
		case 'w':
			if o.refused {
				return have < i.amount, have
			}
			return have >= i.amount, have - i.amount
		default:
			return o.balance == have, have
		}
	},
	DescribeOperation: func(in, out any) string { return fmt.Sprintf("%+v → %+v", in, out) },
}

// load is a round's clients.
type load struct {
	apis  []joulev1connect.SettlementServiceClient
	round int
	clock atomic.Int64

	reigns reigns // of noteTerms

	mu      sync.Mutex
	history map[string][]porcupine.Operation
	acked   map[string]bool // key → whether money moved
	sum     map[string]int64
	calls   int
	faults  []error
}

func (l *load) fault(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.faults = append(l.faults, fmt.Errorf(format, args...))
}

const (
	accountsPerRound  = 3
	clientsPerAccount = 3
)

// run makes calls until stop is closed; each client finishes the one that it
// has begun, however long that takes.
func (l *load) run(ctx context.Context, stop <-chan struct{}, seed uint64) {
	l.history, l.acked, l.sum = map[string][]porcupine.Operation{}, map[string]bool{}, map[string]int64{}
	var wg sync.WaitGroup
	for a := range accountsPerRound {
		name := fmt.Sprintf("r%d-a%d", l.round, a)
		wg.Go(func() {
			r := rand.New(rand.NewPCG(seed, uint64(a)))
			l.call(ctx, r, "create-"+name, func(ctx context.Context, api joulev1connect.SettlementServiceClient, key string) error {
				_, err := api.CreateCustomer(ctx, &joulev1.CreateCustomerRequest{Key: key, Name: name, Namespace: name, PayIn: joulev1.Currency_CURRENCY_USD})
				return err
			})
			for c := range clientsPerAccount {
				wg.Go(func() { l.client(ctx, stop, name, a*10+c, rand.New(rand.NewPCG(seed, uint64(100+a*10+c)))) })
			}
		})
	}
	wg.Wait()
}

func (l *load) client(ctx context.Context, stop <-chan struct{}, account string, id int, r *rand.Rand) {
	for n := 0; ; n++ {
		select {
		case <-stop:
			return
		case <-ctx.Done():
			return
		default:
		}
		key := fmt.Sprintf("%s-c%d-%d", account, id, n)
		if !l.operate(ctx, r, account, id, key, input{kind: "ddwrl"[r.IntN(5)], amount: 1 + r.Int64N(1000)}) {
			return
		}
	}
}

// operate makes one operation of a client and adds it to the history. It reports whether
// a server answered.
func (l *load) operate(ctx context.Context, r *rand.Rand, account string, id int, key string, in input) bool {
	out, tries := output{}, 0
	called := l.clock.Add(1)
	try := func(ctx context.Context, api joulev1connect.SettlementServiceClient, key string) error {
		tries++
		switch in.kind {
		case 'd':
			_, err := api.Deposit(ctx, &joulev1.DepositRequest{Key: key, Customer: account, Currency: joulev1.Currency_CURRENCY_USD, Amount: in.amount, Ref: key})
			return err
		case 'w':
			_, err := api.Withdraw(ctx, &joulev1.WithdrawRequest{Key: key, Party: joulev1.Party_PARTY_CUSTOMER, Name: account,
				Currency: joulev1.Currency_CURRENCY_USD, Amount: in.amount, Ref: key})
			if refusal.Detail(err).GetReason() == joulev1.ErrorReason_ERROR_REASON_INSUFFICIENT {
				out.refused, err = true, nil
			}
			return err
		default:
			ctx, call := connect.NewClientContext(ctx)
			if in.kind == 'r' {
				call.RequestHeader().Set("Joule-Consistency", "consistent")
			}
			resp, err := api.ListAccounts(ctx, &joulev1.ListAccountsRequest{Prefix: "customer/" + account})
			if err != nil {
				return err
			}
			for _, a := range resp.Accounts {
				if a.Name == "customer/"+account && a.Currency == joulev1.Currency_CURRENCY_USD {
					out.balance = a.Balance
					return nil
				}
			}
			if in.kind == 'r' { // to a default read, it is an account from before the first deposit
				l.fault("account %s, which was acknowledged, is not there", account)
			}
			return nil
		}
	}
	ok := l.call(ctx, r, key, try)
	// A refusal leaves the key unused, so an earlier try that got no answer could still
	// succeed later. The client ends that doubt: it brings the money and repeats.
	for ok && out.refused && tries > 1 {
		out.refused = false
		ok = l.operate(ctx, r, account, id, fmt.Sprint(key, "-funds-", tries), input{kind: 'd', amount: in.amount}) && l.call(ctx, r, key, try)
	}
	if !ok {
		l.fault("%s: never answered", key)
		return false
	}
	l.mu.Lock()
	l.calls++
	l.history[account] = append(l.history[account], porcupine.Operation{ClientId: id, Input: in, Call: called, Output: out, Return: l.clock.Add(1)})
	if in.kind == 'd' || in.kind == 'w' {
		l.acked[key] = !out.refused
	}
	switch {
	case in.kind == 'd':
		l.sum[account] += in.amount
	case in.kind == 'w' && !out.refused:
		l.sum[account] -= in.amount
	}
	l.mu.Unlock()
	return true
}

// call is one request to one server, under a key.
type call func(ctx context.Context, api joulev1connect.SettlementServiceClient, key string) error

// call tries one server after another, under the same key, until one answers.
func (l *load) call(ctx context.Context, r *rand.Rand, key string, try call) bool {
	for ctx.Err() == nil {
		tctx, cancel := context.WithTimeout(ctx, time.Duration(500+r.IntN(3000))*time.Millisecond)
		err := try(tctx, l.apis[r.IntN(len(l.apis))], key)
		cancel()
		if err == nil {
			return true
		}
		switch refusal.Detail(err).GetReason() {
		case joulev1.ErrorReason_ERROR_REASON_UNSPECIFIED, joulev1.ErrorReason_ERROR_REASON_NOT_LEADER,
			joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, joulev1.ErrorReason_ERROR_REASON_OVERLOADED:
		default:
			l.fault("%s: %v", key, err)
			return false
		}
		wait(ctx.Done(), time.Duration(10+r.IntN(100))*time.Millisecond)
	}
	return false
}
