package evm

import (
	"math/big"
	"testing"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/cashier/internal/cashiertest"
)

// The test vector of Trust Wallet Core for an ERC-20 transfer under EIP-1559. Its key is public.
func TestSignerMatchesAPublishedVector(t *testing.T) {
	const want = "0x02f8b00180847735940084b2d05e00830130b9946b175474e89094c44da98b954eedeac495271d0f80b844a9059cbb" +
		"0000000000000000000000005322b34c88ed0691971bf52a7047448f0f4efc840000000000000000000000000000000000000000000000001bc16d674ec80000" +
		"c080a0adfcfdf98d4ed35a8967a0c1d78b42adb7c5d831cf5a3272654ec8f8bcd7be2ea011641e065684f6aa476f4fd250aa46cd0b44eccdb0a6e1650d658d1998684cdf"
	w := cashiertest.Must(newWallet("608dcb1742bb3fb7aec002074e3420e4fab7d00cced79ccdac53ed5b27138151", 1))
	token := cashiertest.Must(parseAddress("0x6b175474e89094c44da98b954eedeac495271d0f"))
	p := &Provider{unitsPerNJ: big.NewInt(1e9)}
	input := cashiertest.Must(p.encodePayouts([]*cashier.Item{{Payment: cashier.Payment{Amount: 2e9}, To: "0x5322b34c88ed0691971bf52a7047448f0f4efc84"}}))
	if got := w.sign(&transaction{Gas: 78009, Fees: fees{Tip: 2e9, Cap: 3e9}, Input: input}, token).String(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
