package report

import (
	"errors"
	"fmt"
	"testing"
)

func TestTooManyRowsAreRefusedAndTheirTopIsNot(t *testing.T) {
	r := reader{stored: new(table), recent: sumsBy[cell]{}}
	for i := range int64(RowsMax + 1) {
		r.recent.at(cell{Group: Group{Customer: 1, Job: fmt.Sprint(i)}}).ChargedNUSD = i
	}
	q := Query{By: ByCustomer | ByJob, Top: 1}
	if _, err := r.rows(t.Context(), q, RowsMax); !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v, want a refusal", err)
	}
	if rows, err := r.topRows(t.Context(), q); len(rows) != 2 || !rows[0].Others || rows[1].ChargedNUSD != RowsMax {
		t.Errorf("got %v, %v, want the others and the dearest job", rows, err)
	}
}
