package pinned

import (
	"fmt"

	"github.com/joulecloud/joule/internal/receipt"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Collect makes one file of an answer and of its further pages, which it gets from next. It verifies nothing.
func Collect(period *receipt.Period, first *joulev1.Receipts, next func(page string) (*joulev1.Receipts, error)) ([]byte, error) {
	var items []string
	size := 0
	for page := first; ; {
		items = append(items, page.GetItems()...)
		for _, item := range page.GetItems() {
			size += len(item)
		}
		if size > receipt.FileMax-receipt.PolicyMax {
			return nil, fmt.Errorf("the file would have more than %d MiB: `joule receipt --day` gives one day at a time", receipt.FileMax>>20)
		}
		if page.GetNextPage() == "" || len(page.GetItems()) == 0 {
			return receipt.Assemble(period, items, first.GetLog().GetCheckpoint()), nil
		}
		var err error
		page, err = next(page.GetNextPage())
		if err != nil {
			return nil, err
		}
	}
}
