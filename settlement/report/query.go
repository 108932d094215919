package report

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// RowsMax bounds the rows of a report.
	RowsMax = 50_000
	// TopMax bounds Query.Top.
	TopMax = 1000
	// rankedMax bounds the groups among which a report finds the top ones.
	rankedMax = 500_000
)

// ErrTooLarge refuses a report that would take too much memory.
var ErrTooLarge = errors.New("the report is too large")

func tooLarge(limit int) error {
	return fmt.Errorf("%w: more than %d rows; choose a shorter period, one customer or supplier, or fewer things to split it by", ErrTooLarge, limit)
}

// Query asks for the sums of some leases.
type Query struct {
	Of          Group // its job includes the runs that have it as their label
	First, Last Day   // both included
	By          By    // a job implies its customer, a host its supplier
	Top         int   // how many groups to keep, by their charges over all days; 0: all

	exactJob bool // without labelled runs
}

// Row is the sums of a group in a period.
type Row struct {
	Period Day // its first day; 0 unless the query splits by day or month
	Group
	Others bool // it sums the groups beyond Query.Top
	Sums
}

// Report returns rows by period, then highest charge first, and their total.
func (x *Index) Report(ctx context.Context, q Query) (rows []*Row, total Sums, err error) {
	if q.By&ByJob != 0 {
		q.By |= ByCustomer
	}
	if q.By&ByHost != 0 {
		q.By |= BySupplier
	}
	var r reader
	err = x.read(ctx, func(b *batch) { r = newReader(b, &q) }, func(t *table) (err error) {
		r.stored = t
		if q.Top == 0 {
			rows, err = r.rows(ctx, q, RowsMax)
		} else {
			rows, err = r.topRows(ctx, q)
		}
		return err
	})
	if err != nil {
		return nil, total, err
	}
	rows = slices.DeleteFunc(rows, func(r *Row) bool { return r.Sums == Sums{} })
	slices.SortFunc(rows, compareRows)
	for _, row := range rows {
		total.add(&row.Sums)
	}
	return rows, total, nil
}

func compareRows(a, b *Row) int {
	switch {
	case a.Period != b.Period:
		return cmp.Compare(a.Period, b.Period)
	case a.Others:
		return 1
	case b.Others:
		return -1
	case a.ChargedNUSD != b.ChargedNUSD:
		return cmp.Compare(b.ChargedNUSD, a.ChargedNUSD)
	}
	return a.compare(b.Group)
}

func (q *Query) matches(g Group) bool {
	of := &q.Of
	return (of.Customer == 0 || of.Customer == g.Customer) && (of.Supplier == 0 || of.Supplier == g.Supplier) && (of.Host == 0 || of.Host == g.Host) &&
		(of.Job == "" || of.Job == g.Job || !q.exactJob && nomad.HasLabel(g.Job, of.Job))
}

// period returns the first day of the row that a day belongs to.
func (q *Query) period(d Day) Day {
	switch {
	case q.By&ByDay != 0:
		return d
	case q.By&ByMonth != 0:
		return d.month()
	}
	return 0
}

// within narrows the query to one of its groups.
func (q Query) within(g Group) Query {
	q.exactJob = g.Job != ""
	q.Of = Group{Customer: cmp.Or(g.Customer, q.Of.Customer), Job: cmp.Or(g.Job, q.Of.Job),
		Supplier: cmp.Or(g.Supplier, q.Of.Supplier), Host: cmp.Or(g.Host, q.Of.Host)}
	return q
}
