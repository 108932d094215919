package cashiertorture

import (
	"slices"
	"strings"
	"testing"
)

// payer pays as often as it is told to. The destination says what goes wrong afterwards.
const payer = `read -r request
field() { echo "$request" | sed -n "s/.*\"$1\":\"\([^\"]*\)\".*/\1/p"; }
to=$(field to)
case $(field action):$to in
list:) cat list.json; exit ;;
status:*) grep -qs "^$to " paid || { echo '{"state": "unknown"}'; exit; } ;;
pay:closed) echo '{"state": "failed", "why": "no such account"}'; exit ;;
pay:*)
	[ "$to" = flaky ] && mkdir tried && exit 1
	echo "$to $(field amount)" >>paid
	case $to in slow) sleep 60 ;; crash) exit 1 ;; garbled) echo oops ;; fatal) kill -9 $PPID ;; esac ;;
esac
echo "{\"state\": \"paid\", \"ref\": \"$to\"}"
`

func TestProgram(t *testing.T) {
	w := newWorld(t)
	w.as("ann", 0, "deposit acme 100 --ref cash")
	for _, to := range []string{"pay:closed", "pay:flaky", "pay:crash", "pay:fatal", "pay:garbled", "pay:slow", "by hand"} {
		w.withdraw(usd, 150*cent, to)
	}
	w.tighten()
	w.write("payer.sh", payer)
	w.write("list.json", `{"cursor": "1", "payments": [
		{"kind": "reversal", "ref": "r", "undoes": "d", "amount": "2", "currency": "USD"},
		{"kind": "deposit", "ref": "d", "account": "customer/acme", "amount": "12", "currency": "USD"},
		{"kind": "deposit", "ref": "e", "account": "customer/acme", "amount": "12", "currency": "EUR"},
		{"kind": "payout", "ref": "slow", "amount": "1.60", "currency": "USD"}]}`)
	w.runCashier("pay {\ncommand = \"sh\"\nargs = [\"payer.sh\"]\ntimeout = \"2s\"\n}\n")
	w.until("only the one for people is open", func() bool { return w.openWithdrawals() == 1 })
	w.awaitBalance("customer/acme", usd, (100-9+10)*unit)
	if got := strings.Join(slices.Sorted(strings.Lines(w.read("paid"))), ""); got != "crash 1.50\nfatal 1.50\nflaky 1.50\ngarbled 1.50\nslow 1.50\n" {
		t.Errorf("paid:\n%s", got)
	}
	w.as("ann", 0, "withdraw list", "no such account")
	w.cashier(1, "compare", "pay has -1.60 USD, the ledger -1.50 USD", "pay:crash", `want USD, got "EUR"`)
}

func TestOperatorsTokenIsRefused(t *testing.T) {
	w := newWorld(t)
	w.write("till.token", w.read("ann.token"))
	w.runCashier(w.bankConfig())
	w.awaitTrouble("--role cashier")
}

func TestRestoredLedgerStopsPayouts(t *testing.T) {
	w := newWorld(t)
	w.as("ann", 0, "deposit acme 10 --ref cash")
	w.restart("cp -a server backup")
	w.write("payer.sh", payer)
	w.write("list.json", "{}")
	w.withdraw(usd, 10*unit, "pay:first")
	w.runCashier("pay {\ncommand = \"sh\"\nargs = [\"payer.sh\"]\n}\n")
	w.until("it is paid", func() bool { return w.openWithdrawals() == 0 })
	w.restart("rm -r server && mv backup server")
	w.withdraw(usd, unit, "by hand")
	w.withdraw(usd, 9*unit, "pay:again")
	w.kill()
	if w.awaitTrouble("has lost withdrawal/1"); w.read("paid") != "first 10.00\n" {
		t.Errorf("paid:\n%s", w.read("paid"))
	}
}
