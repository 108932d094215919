package cashiertorture

import (
	"fmt"
	"os"
	"slices"
	"testing"
)

func (c *chain) awaitConfirmed() {
	c.w.Helper()
	c.w.until("the payouts are confirmed", func() bool { c.finalize(); return c.w.openWithdrawals() == 0 })
}

func TestLargePayoutNeedsTwoApprovalsFirst(t *testing.T) {
	w := newWorld(t)
	c := newChain(w, "published.hex", "batch = 5\nconfirmations = 3") // this token has no multicall
	for i, amount := range []int64{500, 1, 2} {
		w.withdraw(coin, amount*unit, payee(i))
	}
	w.tighten()
	w.runCashier(c.config)
	w.as("bob", 0, fmt.Sprint("approve --refuse --why unsure ", w.waitingOrder().Id))
	w.cashier(0, "retry --yes "+w.noted("it is refused"))
	w.has(w.waitingOrder().Text, "500 JOULE", payee(0))
	w.approve("ann")
	w.noted("1 of 2")
	c.wantBalance(wallet, stock-3*unit)
	w.approve("bob")
	c.awaitConfirmed()
	c.wantBalance(payee(0), 500*unit)
	w.cashier(0, "compare", "-503 JOULE  -503 JOULE")
}

func TestStuckPayouts(t *testing.T) {
	w := newWorld(t)
	c := newChain(w, "published.hex", `replace_after = "200ms"`)
	c.rising = true
	w.runCashier(c.config)

	// Fees rise, nothing is heard for long, and then the first of several versions is mined.
	c.setWithhold(true)
	w.withdraw(coin, unit, payee(1))
	w.until("it was replaced twice", func() bool { return len(slices.Compact(slices.Clone(c.setWithhold(true)))) > 2 })
	w.cashier(2, "fail withdrawal/1 --why slow --yes", "can still go through")
	w.as("ann", 4, "withdraw fail 1 --why slow --yes", "paid automatically")
	hash := c.call("eth_sendRawTransaction", c.setWithhold(true)[0]).(string)
	c.awaitConfirmed()
	w.as("ann", 0, "withdraw list", hash)
	c.setWithhold(false)

	// The miner wants a higher tip than the node suggests.
	c.call("miner_setGasPrice", fmt.Sprintf("%#x", c.number("eth_maxPriorityFeePerGas")*2+2))
	w.withdraw(coin, unit, payee(2))
	w.until("a replacement is mined", func() bool { return c.sent() == 2 })
	w.has(w.read("cashier.log"), "nonce 1 of wallet")
	c.call("miner_setGasPrice", "0x1")

	// The token is paused between the estimate and the block.
	c.setWithhold(true)
	w.withdraw(coin, unit, payee(3))
	w.noted("nonce 2")
	c.transact(c.function("pause()", ""))
	c.setWithhold(false)
	w.until("it is mined", func() bool { return c.sent() == 3 })
	c.finalize()
	w.cashier(0, "retry --yes "+w.noted("was reverted"))
	w.awaitTrouble("paused")
	c.transact(c.function("unpause()", ""))
	c.awaitConfirmed()
	for i := range 3 {
		c.wantBalance(payee(i+1), unit)
	}
	w.cashier(0, "compare")
}

func TestOldAndLostStoresPayNothingTwice(t *testing.T) {
	w := newWorld(t)
	c := newChain(w, "published.hex", "")
	c.transact(c.function("pause()", ""))
	w.withdraw(coin, unit, payee(1))
	w.runCashier(c.config)
	w.awaitTrouble("paused")
	var old string
	w.kill(func() { old = w.read("cashier/cashier.db") })
	c.transact(c.function("unpause()", ""))
	w.until("it is mined", func() bool { return c.sent() == 1 })
	hash := w.status().Items[0].Note[:66]

	w.kill(func() { check(os.Rename(w.write("old.db", old), w.path("cashier/cashier.db"))) })
	w.noted("that the store doesn't know")
	w.loseStore()
	w.cashier(2, "dismiss --why gone "+w.noted("isn't in its store"), "still claimed")
	c.finalize()
	w.cashier(1, "compare", hash+":0", "chain has -1 JOULE, the ledger nothing")
	w.cashier(0, "confirm withdrawal/1 --ref "+hash+":0", "booked")
	w.cashier(0, "compare")
	c.wantBalance(payee(1), unit)
}

func TestBadAddressesAndUnknownSenders(t *testing.T) {
	w := newWorld(t)
	c := newChain(w, "published.hex", "")
	w.runCashier(c.config)
	w.as("ann", 2, "withdraw request 5 --supplier lab --currency joule --to 0x7E5F4552091A69125d5DfCb7b8C2659029395BdF", "checksum")
	for to, cause := range map[string]string{"0x12": "want 0x and 40 digits", c.token: "the token's"} {
		w.withdraw(coin, unit, to)
		w.cashier(0, "fail --why address --yes "+w.noted(cause))
		w.loggedOnce(cause)
	}
	send := func(nj int64) { c.move("transfer", wallet, nj); c.finalize() }
	send(0)
	send(1)
	stranger := w.noted("nobody's registered address")
	w.as("ann", 0, "withdraw address set "+c.holder+" --customer acme --currency joule")
	send(20)
	w.awaitBalance("customer/acme", coin, 20)
	w.as("ann", 0, "withdraw address set "+c.holder+" --supplier lab")
	send(300)
	w.cashier(0, "assign "+w.noted("customer/acme and supplier/lab")+" supplier/lab")
	w.cashier(0, "assign "+stranger+" supplier/lab")
	w.awaitBalance("supplier/lab", coin, stock+301)
	w.cashier(0, "compare")
}

func TestOldAndMissedCoinsAreHeld(t *testing.T) {
	w := newWorld(t)
	c := newChain(w, "published.hex", "own_addresses = []")
	w.as("ann", 0, "withdraw address set "+c.holder+" --customer acme --currency joule")
	send := func(nj int64) { c.move("transfer", wallet, nj); c.finalize() }
	send(1)
	w.runCashier(c.config)
	dismiss := func() { w.cashier(0, "dismiss --why returned "+w.noted("older than the cashier's store")) }
	dismiss()
	send(20)
	w.awaitBalance("customer/acme", coin, 20)
	w.loseStore()
	dismiss()
	w.until("nothing is open", func() bool { return len(w.status().Items) == 0 })

	own := fmt.Sprintf("[%q]", c.holder)
	w.reconfigure("[]", own)
	send(300)
	w.cashier(0, "compare")
	w.reconfigure(own, "[]")
	w.cashier(1, "compare")
	w.cashier(0, "assign "+w.noted("whose it is")+" customer/acme")
	w.awaitBalance("customer/acme", coin, 320)
}
