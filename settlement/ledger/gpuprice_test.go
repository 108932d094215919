package ledger_test

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func TestLeasePaysForItsCard(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 1})
	offer := func(models ...ledger.GPUPrice) *ledger.SetOffer {
		return &ledger.SetOffer{Host: "dc-1", Prices: ledger.Prices{GPU: 60 * usd}, GPUPrices: &models}
	}
	at := func(model string, dollars ledger.NUSD) ledger.GPUPrice {
		return ledger.GPUPrice{Model: model, Price: dollars * usd}
	}
	o.give("ann", offer(at("A10", 6), at("H100", 30), at("h100 nvl", 36), at("RTX 4070", 3)), ledger.CodeOK)
	o.send("twice", offer(at("A10", 1), at("a10", 2)), ledger.CodeInvalid, `"a10"`)
	o.send("no word", offer(at("*", 1)), ledger.CodeInvalid, `"*"`)
	o.send("dear", offer(at("A10", 61)), ledger.CodeInvalid, "prices.gpu")
	o.give("ann", &ledger.SetOffer{Host: "dc-1", Prices: ledger.Prices{GPU: 60 * usd}, StandbyPercent: 5}, ledger.CodeOK) // an older client's
	cards := func(limit ledger.NUSD, names ...string) func(*ledger.OpenLease) {
		return func(c *ledger.OpenLease) {
			c.Cards, c.Resources.GPUs, c.MaxPrices.GPU = names, uint32(len(names)), limit*usd
		}
	}
	for card, want := range map[string]ledger.NUSD{"NVIDIA A10": 6, "NVIDIA A100-SXM4-40GB": 60, "NVIDIA A10G": 60, "NVIDIA H100 80GB HBM3": 30, "NVIDIA H100 NVL": 36,
		"GeForce-RTX-4070": 3, "GeForce RTX 4070 Ti": 60, "": 60} {
		before, _ := o.l.Stake(1)
		lease := o.lease(o.open("for "+card, cards(want, card)))
		if after, _ := o.l.Stake(1); lease.Prices.GPU != want*usd || lease.Hold != int64(want*usd/60) || after.Exposure-before.Exposure != want*usd {
			t.Errorf("%q: got %+v and %+v, want %d USD an hour", card, lease, after, want)
		}
	}
	o.send("limit", openCommand("mixed", cards(29, "A10", "H100")), ledger.CodeTooDear, "30.00")
	if got := o.lease(o.open("mixed", cards(30, "A10", "H100"))).Prices.GPU; got != 18*usd {
		t.Errorf("two models: got %d a card", got)
	}
	if o.must(&ledger.SetOffer{Host: "dc-1", Prices: ledger.Prices{GPU: usd}}); o.l.CardPrice(1, "A10") != usd {
		t.Error("the models outlast a new price for all")
	}
}
