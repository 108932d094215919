package billing

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/receipt/pinned"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// provableLeases returns the newest leases that a bill shows whole and final, as many as one call takes.
func provableLeases(b *joulev1.GetBillResponse, from, to int64) map[string]*joulev1.Lease {
	leases := map[string]*joulev1.Lease{}
	for _, l := range slices.Backward(b.GetLeases()) {
		whole := l.GetClosedUnixMs() != 0 && l.GetOpenedUnixMs() >= from && (to == 0 || l.GetClosedUnixMs() < to)
		if whole && l.GetUnconvertedNusd() == 0 && l.GetHold() == 0 && len(leases) < receipt.NamesMax {
			leases["lease "+render.LeaseName(l.GetId())] = l
		}
	}
	return leases
}

// proveBill compares a bill with its leases' receipts, and says in words what that has proven. It
// fails only for a contradiction: a bill stays usable while there are no receipts.
func proveBill(in *frame.Invocation, b *joulev1.GetBillResponse, from, to int64) (string, error) {
	leases := provableLeases(b, from, to)
	if len(leases) == 0 {
		return "none: no lease of this bill is final", nil
	}
	log, err := in.ReceiptLog()
	if err != nil {
		return "none: " + err.Error(), nil
	}
	answer, err := log.Get(&joulev1.GetReceiptsRequest{Customer: b.GetCustomer(), Names: slices.Sorted(maps.Keys(leases))})
	if err != nil {
		return "none: the server gave no receipts", nil
	}
	verified, err := verifyAnswer(log, answer)
	if errors.Is(err, receipt.ErrUnsigned) || errors.Is(err, pinned.ErrNewLog) {
		return "none: " + err.Error(), nil
	}
	if err == nil {
		err = compareBill(leases, verified, answer.Missing, to != 0)
	}
	if err != nil {
		return "FAILED: " + err.Error(), frame.Failf(frame.ExitInternal, "`joule receipt LEASE` saves the evidence", "bill of %s: %w", b.GetCustomer(), err)
	}
	if len(verified) == 0 {
		return "none yet: a lease is sealed within a minute of its end, or at once by `joule receipt`", nil
	}
	return provenWords(len(verified), len(b.GetLeases()), log.Kept), nil
}

func verifyAnswer(log *frame.ReceiptLog, answer *joulev1.Receipts) ([]receipt.Proven, error) {
	policy, err := log.Advance(answer.GetLog())
	if err != nil || len(answer.Items) == 0 {
		return nil, err
	}
	verified, err := receipt.Verify(receipt.Assemble(nil, answer.Items, answer.GetLog().GetCheckpoint()), policy)
	if err != nil {
		return nil, err
	}
	return verified.Documents, nil
}

// compareBill checks the bill's lines against their receipts. A period may end before a late conversion.
func compareBill(leases map[string]*joulev1.Lease, verified []receipt.Proven, missing []*joulev1.MissingReceipt, periodEnds bool) error {
	for _, d := range verified {
		line, sealed := leases[d.Name], d.Lease
		switch {
		case line == nil || sealed == nil || !d.BelongsTo("customer/"+receipt.Escape(line.GetCustomer(), receipt.NameMax)):
			return fmt.Errorf("the server sent %s, which is not of this bill", d.Name)
		case line.GetBilled().GetWallMs() != sealed.WallMs:
			return fmt.Errorf("it shows %d ms for %s, but the servers sealed %d", line.GetBilled().GetWallMs(), d.Name, sealed.WallMs)
		case line.GetChargedNusd() > sealed.CostNUSD, sealed.Currency == "USD" && line.GetChargedNusd() != sealed.Charged:
			return fmt.Errorf("it shows a charge of %s for %s, but the servers sealed %s", render.Amount(render.USD, line.GetChargedNusd()), d.Name, amountWords(sealed.Charged, sealed.Currency))
		case line.GetPaidNj() != sealed.PaidNJ && !periodEnds:
			return fmt.Errorf("it shows a payment of %s for %s, but the servers sealed %s", render.Amount(render.Joule, line.GetPaidNj()), d.Name, render.Amount(render.Joule, sealed.PaidNJ))
		}
	}
	for _, m := range missing {
		if m.Reason == joulev1.MissingReceipt_REASON_NOT_FOUND {
			return fmt.Errorf("%s was dropped: the bill shows it as closed, and the log has no receipt of it", m.Name)
		}
	}
	return nil
}

func provenWords(verified, all int, pinnedKeys bool) string {
	words := fmt.Sprintf("%d of %s checked here against signed receipts", verified, render.Count(all, "lease"))
	if !pinnedKeys {
		words += ", by keys that the server named (`joule login` pins them)"
	}
	return words
}
