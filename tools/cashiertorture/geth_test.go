package cashiertorture

import (
	"encoding/json"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/crypto/sha3"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/loopback"
)

const (
	wallet = "0x7e5f4552091a69125d5dfcb7b8c2659029395bdf" // of the private key 1
	stock  = 100_000 * unit                               // of coins: in the wallet, with the holder, and in the supplier lab's balance
	epoch  = 32                                           // geth --dev makes every 32nd block final
)

// chain is geth --dev with a token. It mines a block for each transaction.
type chain struct {
	w                           *world
	addr, token, holder, config string

	mu       sync.Mutex // held during each of the cashier's calls
	withhold bool       // its transactions are acknowledged, and reach no miner
	withheld []string
	rising   bool // the suggested tip doubles with each of the first two versions that are withheld
}

type rpcRequest struct {
	Method string
	Params []any
}

func newChain(w *world, bytecode, settings string) *chain {
	c := &chain{w: w, addr: must(loopback.Reserve())}
	host, port, _ := net.SplitHostPort(c.addr)
	const blockGas = "60000000" // the default is too little for a token's code, at 1,530 gas for each byte
	w.start(w.tool("geth"), "--dev", "--dev.gaslimit", blockGas, "--http", "--http.addr", host, "--http.port", port, "--http.api", "eth,dev,debug,miner,txpool",
		"--ipcdisable", "--nat", "none", "--pcscdpath", "", "--txpool.nolocals", "--cache", "64", "--verbosity", "2")
	w.awaitListener(c.addr)
	c.holder = c.call("eth_accounts").([]any)[0].(string)
	emptyNameAndSymbol := fmt.Sprintf("%064x%064x%064x", 64, 64, 0)
	c.token = c.transact(object{"data": string(must(os.ReadFile(w.tool(bytecode)))) + emptyNameAndSymbol})["contractAddress"].(string)
	c.transact(object{"to": wallet, "value": "0xffffffffffffffffff"})
	c.move("mint", wallet, stock)
	c.move("mint", c.holder, stock)
	c.finalize()

	for _, line := range []string{"rate set 1", "supplier create lab"} {
		w.as("ann", 0, line)
	}
	must(w.api.Mint(w.Context(), &joulev1.MintRequest{Key: "mint", AmountNj: 2 * stock, Ref: "mint"}))
	must(w.api.Withdraw(w.Context(), &joulev1.WithdrawRequest{Key: "sold", Party: joulev1.Party_PARTY_TREASURY, Currency: coin, Amount: 2 * stock, Ref: "sold"}))
	must(w.api.SupplierDeposit(w.Context(), &joulev1.SupplierDepositRequest{Key: "bought", Supplier: "lab", AmountNj: stock, Ref: "bought"}))

	front := httptest.NewServer(w.steps(c, func(_ *http.Request, body []byte) string { return requestOf(body).Method }))
	w.Cleanup(front.Close)
	c.config = fmt.Sprintf("chain {\nrpc = %q\nchain_id = 1337\ntoken = %q\nkey_file = %q\nfirst_block = 1\nlog_range = 20\n%s\n}\n",
		front.URL, c.token, w.write("wallet.key", fmt.Sprintf("%064x\n", 1)), settings)
	return c
}

func requestOf(body []byte) (req rpcRequest) {
	check(json.Unmarshal(body, &req))
	return req
}

func (c *chain) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	req, answer := requestOf(must(io.ReadAll(r.Body))), object{"result": "0x"}
	switch {
	case req.Method == "eth_sendRawTransaction" && c.withhold:
		c.withheld = append(c.withheld, req.Params[0].(string))
	case req.Method == "eth_maxPriorityFeePerGas" && c.rising:
		versions := len(slices.Compact(slices.Clone(c.withheld)))
		answer["result"] = fmt.Sprintf("%#x", int64(1e9)<<min(versions, 2))
	default:
		answer = c.try(req.Method, req.Params...)
	}
	check(json.NewEncoder(w).Encode(answer))
}

// setWithhold returns what was withheld since it was last switched off.
func (c *chain) setWithhold(on bool) (withheld []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if withheld, c.withhold = c.withheld, on; !on {
		c.withheld, c.rising = nil, false
	}
	return withheld
}

func (c *chain) try(method string, params ...any) (answer object) {
	_, text := c.w.fetch(http.MethodPost, "http://"+c.addr, http.Header{"Content-Type": {"application/json"}}, must(json.Marshal(object{"jsonrpc": "2.0", "id": 1, "method": method, "params": params})))
	check(json.Unmarshal([]byte(text), &answer))
	return answer
}

func (c *chain) call(method string, params ...any) any {
	answer := c.try(method, params...)
	if answer["error"] != nil {
		c.w.Fatal(method, answer["error"])
	}
	return answer["result"]
}

func (c *chain) number(method string, params ...any) int64 {
	return must(strconv.ParseInt(c.call(method, params...).(string), 0, 64))
}

func (c *chain) sent() int64 { return c.number("eth_getTransactionCount", wallet, "latest") }

func (c *chain) transact(tx object) (receipt object) {
	tx["from"] = c.holder
	hash, asked := c.call("eth_sendTransaction", tx), time.Now()
	c.w.until("a transaction is mined", func() bool {
		if time.Since(asked) > time.Second { // geth's miner can miss a transaction that comes just as it starts
			c.askForBlock()
			asked = time.Now()
		}
		receipt, _ = c.try("eth_getTransactionReceipt", hash)["result"].(object)
		return receipt != nil
	})
	return receipt
}

func (c *chain) function(signature, args string) object {
	h := sha3.NewLegacyKeccak256()
	h.Write([]byte(signature))
	return object{"to": c.token, "data": fmt.Sprintf("0x%x%s", h.Sum(nil)[:4], args)}
}

// move has the holder mint or transfer coins. The token has 18 decimals.
func (c *chain) move(how, to string, nj int64) {
	c.transact(c.function(how+"(address,uint256)", fmt.Sprintf("%064s%064x", to[2:], new(big.Int).Mul(big.NewInt(nj), big.NewInt(1e9)))))
}

func (c *chain) balance(of string) int64 {
	units, _ := new(big.Int).SetString(c.call("eth_call", c.function("balanceOf(address)", fmt.Sprintf("%064s", of[2:])), "latest").(string), 0)
	return units.Quo(units, big.NewInt(1e9)).Int64()
}

func (c *chain) wantBalance(of string, want int64) {
	c.w.Helper()
	if got := c.balance(of); got != want {
		c.w.Errorf("%s has %d nJ on the chain, want %d", of, got, want)
	}
}

func payee(n int) string { return fmt.Sprintf("0x%040x", 0x10000+n) }

// askForBlock wakes the miner, which makes no empty blocks.
func (c *chain) askForBlock() {
	c.call("dev_addWithdrawal", object{"index": "0x0", "validatorIndex": "0x0", "address": c.holder, "amount": "0x1"})
}

func (c *chain) mineUpTo(block int64) {
	for end := time.Now().Add(time.Minute); c.number("eth_blockNumber") < block; time.Sleep(5 * time.Millisecond) {
		if c.askForBlock(); time.Now().After(end) {
			c.w.Fatal("geth mines no more")
		}
	}
}

func (c *chain) finalize() { c.mineUpTo(c.number("eth_blockNumber")/epoch*epoch + epoch + 1) }

// reorganise replaces the blocks that aren't final by empty ones. It returns how many of the wallet's
// transactions that has undone.
func (c *chain) reorganise() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	var head int64
	c.w.until("the miner rests", func() bool {
		head = c.number("eth_blockNumber")
		time.Sleep(300 * time.Millisecond)
		return c.call("txpool_status").(object)["pending"] == "0x0" && head == c.number("eth_blockNumber")
	})
	before, final := c.sent(), head/epoch*epoch
	if head > final {
		c.call("debug_setHead", fmt.Sprintf("%#x", final))
	}
	undone := before - c.sent()
	c.mineUpTo(head + 1)
	return undone
}
