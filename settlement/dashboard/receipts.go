package dashboard

import (
	"cmp"
	"fmt"
	"mime"
	"net/http"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/receipt/pinned"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

func newReceiptClient(api http.Handler) joulev1connect.ReceiptServiceClient {
	return joulev1connect.NewReceiptServiceClient(inProcess{api}, "http://localhost", connect.WithAcceptCompression("gzip", nil, nil))
}

// monthReceiptsPage is the file with a customer's or a supplier's documents of a month.
func monthReceiptsPage(v *visit) page {
	month := v.month(v.r.PathValue("month")).Format(monthLayout)
	kind, name := "customer", cmp.Or(v.Customer, v.Supplier)
	if v.Supplier != "" {
		kind = "supplier"
	}
	period := &receipt.Period{Name: month, Party: kind + "/" + receipt.Escape(name, receipt.NameMax)}
	return v.receiptFile(name+"-"+month, period, &joulev1.GetReceiptsRequest{Customer: v.Customer, Supplier: v.Supplier, Period: month, SealNow: true})
}

func leaseReceiptPage(v *visit) page {
	lease := fmt.Sprint("L", number[uint64](v, "number"))
	return v.receiptFile(lease, nil, &joulev1.GetReceiptsRequest{Names: []string{"lease " + lease}, SealNow: true})
}

func (v *visit) receiptFile(name string, period *receipt.Period, req *joulev1.GetReceiptsRequest) page {
	first := call(v, v.receipts.GetReceipts, req)
	if len(first.Missing) > 0 {
		v.fail(connect.CodeNotFound, "%s has no receipt yet: a lease gets one when it has ended and is paid", name)
	}
	text, err := pinned.Collect(period, first, func(token string) (*joulev1.Receipts, error) {
		req.Page = token
		return call(v, v.receipts.GetReceipts, req), nil
	})
	if err != nil {
		v.fail(connect.CodeInvalidArgument, "%v", err)
	}
	return page{instead: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name + ".receipt"}))
		_, _ = w.Write(text) // the visitor may have left
	})}
}
