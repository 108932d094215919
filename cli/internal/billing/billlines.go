package billing

import (
	"fmt"
	"slices"

	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
)

// usageTitles are the columns of usage, by dimension.
var usageTitles = [dimension.Count]string{"WALL MS", "CPU MS", "GPU MS", "MEMORY MIB·MS", "TRAFFIC BYTES", "DISK MIB·MS"}

// billTable has a line for each lease with everything that its charge consists of. Usage that
// no lease was charged for has no column. A lease that stood by has a second line for that time.
func billTable(b *joulev1.GetBillResponse) *output.Table {
	shown := []int{dimension.Base, dimension.CPU}
	for i := dimension.GPU; i < dimension.Count; i++ {
		if slices.ContainsFunc(b.GetLeases(), func(l *joulev1.Lease) bool { return isCharged(l, i) }) {
			shown = append(shown, i)
		}
	}
	columns := []output.Column{{Title: "LEASE"}, {Title: "HOST"}, {Title: "SUPPLIER"}, {Title: "CLASS"}}
	for _, i := range shown {
		columns = append(columns, output.Column{Title: usageTitles[i], Align: output.Right})
	}
	columns = append(columns, output.Column{Title: "PRICE USD/H"}, output.Column{Title: "CHARGED USD", Align: output.Point},
		output.Column{Title: "PAID JOULE", Align: output.Point}, output.Column{Title: "RATE", Align: output.Right})
	if b.GetRefundedNusd() != 0 || b.GetRefundedNj() != 0 {
		columns = append(columns, output.Column{Title: "REFUNDED"})
	}

	t := output.NewTable(columns...)
	for _, l := range b.GetLeases() {
		t.Row(slices.Concat([]string{render.LeaseName(l.GetId()), l.GetHost(), l.GetSupplier(), l.GetClass()}, usageCells(l.GetBilled(), shown),
			[]string{render.Prices(l.GetPrices()), render.USDNumber(l.GetChargedNusd()), render.JouleNumber(l.GetPaidNj()), render.RateName(l.GetRateId()), refunded(l)})...)
		if l.GetStandby().GetWallMs() > 0 && l.GetStandbyPercent() > 0 {
			t.Row(slices.Concat([]string{"", "", "", "+ standby"}, usageCells(l.GetStandby(), shown),
				[]string{fmt.Sprintf("%d%% of these", l.GetStandbyPercent()), "", "", "", ""})...)
		}
	}
	return t
}

func isCharged(l *joulev1.Lease, i int) bool {
	return l.GetPrices().Vector()[i] > 0 && l.GetBilled().Vector()[i]+l.GetStandby().Vector()[i] > 0
}

func usageCells(usage *joulev1.Totals, shown []int) (cells []string) {
	for _, i := range shown {
		cells = append(cells, fmt.Sprint(usage.Vector()[i]))
	}
	return cells
}
