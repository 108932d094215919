package audit

import (
	"slices"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

func TestForgedDebts(t *testing.T) {
	for _, tt := range []struct {
		name  string
		forge func(bs []*wire.Block)
		want  string
	}{
		{"lent to the treasury", func(bs []*wire.Block) { moved(bs, 1, ledger.ReasonDebt).Credit = 4 }, CheckRoutes},
		{"lent without a correction", func(bs []*wire.Block) { moved(bs, 1, ledger.ReasonDebt).Ref = "" }, CheckRoutes},
		{"repaid by the treasury", func(bs []*wire.Block) { moved(bs, 1, ledger.ReasonRepay).Debit = 4 }, CheckRoutes},
		{"more written off than owed", func(bs []*wire.Block) { moved(bs, 1, ledger.ReasonWriteOff).Amount = 9 * usd }, CheckBalances},
		{"a credit line for the treasury", func(bs []*wire.Block) { moved(bs, 1, ledger.ReasonCreditLine).Credit = 4 }, CheckRoutes},
		{"a debt for a credit line that isn't cut", func(bs []*wire.Block) { moved(bs, 1, ledger.ReasonDebt).Ref = ledger.CreditLineRef }, CheckRoutes},
		{"written off by nobody", func(bs []*wire.Block) { fact[*ledger.DebtWrittenOff](bs, 1).Operator = "" }, CheckCorrections},
	} {
		blocks := fullScript().blocks
		tt.forge(blocks)
		if r := mustRun(t, write(t, blocks)); !slices.Contains(found(r), tt.want) {
			t.Errorf("%s: found by %q, want %q among them", tt.name, found(r), tt.want)
		}
	}
}
