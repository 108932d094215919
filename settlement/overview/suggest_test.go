package overview

import (
	"context"
	"fmt"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

func TestSuggestionsCompareEachModel(t *testing.T) {
	w := newWorld(t)
	w.enroll("h3", "lab", usd)
	for i, models := range []string{"NVIDIA A10, NVIDIA H100", "NVIDIA A10, NVIDIA H100", "NVIDIA A10"} {
		w.nodes[i].GPUs, w.nodes[i].GPUModel = 2, models
		w.do(&ledger.SetOffer{Host: fmt.Sprint("h", i+1), Prices: ledger.Prices{GPU: 9 * usd}, GPUPrices: &[]ledger.GPUPrice{{Model: "A10", Price: ledger.NUSD(i+1) * usd}}})
	}
	s := must(w.o.Suggestions(t.Context(), "lab", "h1", func(_ context.Context, r *joulev1.GetReportRequest) (*joulev1.GetReportResponse, error) {
		oneCard := &joulev1.Totals{GpuMs: uint64(w.now.Sub(must(time.Parse(time.DateOnly, r.FirstDay))).Milliseconds())}
		return &joulev1.GetReportResponse{Rows: []*joulev1.ReportRow{{Host: "h2", Sums: &joulev1.ReportSums{Usage: oneCard}}}}, nil
	})).Suggestions[0]
	wantLines(t, s.Host.Comparisons, func(c *joulev1.PriceComparison) string {
		return join(" ", c.GpuModel, dollars(c.Own), dollars(c.Median))
	},
		"NVIDIA A10 $1.00 $2.50", "NVIDIA H100 $9.00 $9.00")
	if s.InUsePpm != 0 || s.GetSimilarInUsePpm() != 500_000 {
		t.Errorf("got %v", s)
	}
}
