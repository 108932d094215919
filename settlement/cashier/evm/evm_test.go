package evm

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/cashier/internal/cashiertest"
)

const (
	gwei  = 1_000_000_000
	owner = "0xbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"
)

type object = map[string]any

// fakeNode gives answers that geth in tools/cashiertorture can't be made to give.
type fakeNode struct {
	mu      sync.Mutex
	results object // by method; a func is called with the parameters
	sent    []string
}

func (n *fakeNode) set(results object) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for method, result := range results {
		n.results[method] = result
	}
}

func (n *fakeNode) hashes() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sent
}

func (n *fakeNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	n.mu.Lock()
	defer n.mu.Unlock()
	var req struct {
		Method string
		Params []json.RawMessage
	}
	_ = json.NewDecoder(r.Body).Decode(&req)
	if req.Method == "eth_sendRawTransaction" {
		var signed data
		_ = json.Unmarshal(req.Params[0], &signed)
		n.sent = append(n.sent, keccak(signed).String())
	}
	result := n.results[req.Method]
	if call, ok := result.(func(json.RawMessage) any); ok {
		result = call(req.Params[0])
	}
	if err, ok := result.(error); ok {
		_ = json.NewEncoder(w).Encode(object{"error": object{"message": err.Error()}})
		return
	}
	_ = json.NewEncoder(w).Encode(object{"result": result})
}

func head(number quantity) object {
	return object{"number": number, "hash": "0xb", "baseFeePerGas": quantity(gwei)}
}

func newFake(t *testing.T) (*Provider, *fakeNode) {
	n := &fakeNode{results: object{"eth_chainId": "0x1", "eth_maxPriorityFeePerGas": quantity(gwei), "eth_estimateGas": quantity(50_000), "eth_getTransactionCount": "0x0",
		"eth_call": intWord(1e18), "eth_sendRawTransaction": "0x1", "eth_getTransactionByHash": object{}, "eth_getBlockByNumber": head(100), "eth_getLogs": []any{}}}
	server := httptest.NewServer(n)
	t.Cleanup(server.Close)
	return &Provider{node: node(server.URL), wallet: cashiertest.Must(newWallet(fmt.Sprintf("%064d", 1), 1)), token: address{1},
		firstBlock: 1, logRange: 1000, batch: 1, maxFee: 200 * gwei, replaceAfter: time.Hour, unitsPerNJ: big.NewInt(1)}, n
}

func TestWhenATransactionIsReplaced(t *testing.T) {
	const same, higher, none = "same fees", "higher fees", "no new version"
	for _, tt := range []struct {
		refusal string
		node    object
		want    string
		gas     uint64
	}{
		{"", nil, none, 80_000},
		{"", object{"eth_maxPriorityFeePerGas": quantity(2 * gwei)}, higher, 87_500},
		{"", object{"eth_getBlockByNumber": object{"baseFeePerGas": quantity(3 * gwei)}}, higher, 87_500},
		{"", object{"eth_estimateGas": quantity(400_000)}, higher, 525_000},
		{"intrinsic gas too low", object{"eth_estimateGas": quantity(400_000)}, same, 525_000},
		{"transaction underpriced", nil, higher, 87_500},
		{"max fee per gas less than block base fee", object{"eth_estimateGas": errors.New("execution reverted")}, higher, 80_000},
		{"FeeTooLow", nil, higher, 87_500},
		{"nonce too low", nil, none, 80_000},
		{"txpool is full", nil, none, 80_000},
		{"insufficient funds for gas * price + value", object{"eth_maxPriorityFeePerGas": quantity(2 * gwei)}, none, 80_000},
		{"tx fee (1.20 ether) exceeds the configured cap (1.00 ether)", nil, none, 80_000},
	} {
		p, n := newFake(t)
		n.set(tt.node)
		before := fees{Tip: gwei, Cap: 3 * gwei}
		tx := &transaction{Gas: 80_000, Fees: before, Payouts: []string{"one"}}
		var refused error
		if tt.refusal != "" {
			refused = &refusal{Message: tt.refusal}
		}
		got := same
		switch err := p.revise(t.Context(), tx, refused); {
		case err != nil:
			got = none
		case tx.Fees.Tip > before.Tip*11/10 && tx.Fees.Cap > before.Cap*11/10:
			got = higher
		}
		if got != tt.want || tx.Gas != tt.gas || got != higher && tx.Fees != before {
			t.Errorf("%q, %v: got %s, %+v, gas %d, want %s, gas %d", tt.refusal, tt.node, got, tx.Fees, tx.Gas, tt.want, tt.gas)
		}
	}
}

// minePayout has a payout of 10 JOULE sent and its nonce used, while the node shows neither receipt nor log.
func minePayout(t *testing.T, replaceAfter time.Duration) (o *cashiertest.Office, n *fakeNode, log object) {
	const joule = joulev1.Currency_CURRENCY_JOULE
	o = cashiertest.New(t)
	p, n := newFake(t)
	p.replaceAfter = replaceAfter
	cashiertest.Must(o.Operator.Mint(t.Context(), &joulev1.MintRequest{Key: "mint", AmountNj: 100 * cashiertest.Unit, Ref: "mint"}))
	cashiertest.Must(o.Operator.Withdraw(t.Context(), &joulev1.WithdrawRequest{Key: "sold", Party: joulev1.Party_PARTY_TREASURY, Currency: joule, Amount: 100 * cashiertest.Unit, Ref: "sold"}))
	o.Deposit(joule, 100)
	o.Start(t.TempDir(), p)
	if err := o.Withdraw(joule, 10, owner); err != nil {
		t.Fatal(err)
	}
	o.Until("it is sent", func() bool { return len(n.hashes()) > 0 })
	n.set(object{"eth_getTransactionCount": "0x1", "eth_getBlockByNumber": head(200)})
	to := cashiertest.Must(parseAddress(owner))
	return o, n, object{"address": data(p.token[:]), "topics": []data{transferTopic, word(p.wallet.address[:]), word(to[:])}, "data": intWord(10e9), "transactionHash": n.hashes()[0]}
}

func TestALaggingNodeHoldsNoPayout(t *testing.T) {
	for _, source := range []string{"eth_getTransactionReceipt", "eth_getLogs"} {
		t.Run(source, func(t *testing.T) {
			o, n, log := minePayout(t, time.Hour)
			o.Rounds(3)
			o.AwaitStatus("held=false")
			answers := object{"eth_getLogs": []any{log}, "eth_getTransactionReceipt": object{"blockHash": "0xb", "blockNumber": "0x65", "logs": []any{log}}}
			n.set(object{source: answers[source]})
			o.AwaitStatus("")
		})
	}
}

func TestALateTransferOverrulesARetry(t *testing.T) {
	o, n, log := minePayout(t, 0)
	o.AwaitStatus("has no receipt")
	n.set(object{"eth_getLogs": errors.New("unavailable")})
	o.Decide(cashier.Retry, "withdrawal/1", "")
	n.set(object{"eth_getLogs": []any{log}})
	o.AwaitStatus("")
	o.WantReconciled()
	if sent := n.hashes(); len(sent) != 1 {
		t.Errorf("sent %q", sent)
	}
}

func TestScanAsksAgainInTheNodesTerms(t *testing.T) {
	p, n := newFake(t)
	var ranges []string
	limited := false
	n.set(object{"eth_getLogs": func(param json.RawMessage) any {
		var filter struct{ FromBlock, ToBlock quantity }
		_ = json.Unmarshal(param, &filter)
		switch {
		case !limited:
			limited = true
			return errors.New("Rate limit exceeded")
		case filter.ToBlock-filter.FromBlock >= 500:
			return errors.New("query returned more than 10000 results")
		}
		ranges = append(ranges, fmt.Sprint(filter.FromBlock, "-", filter.ToBlock))
		return []any{}
	}})
	err := p.scan(t.Context(), incoming, 1, 1200, func([]transfer, uint64) error { return nil })
	if got := strings.Join(ranges, " "); err != nil || got != "1-500 501-850 851-1200" {
		t.Errorf("got %s, %v", got, err)
	}
}
