package report

import (
	"bytes"
	"context"
	"slices"

	"github.com/joulecloud/joule/settlement/nomad"
)

// reader sums the file and the batch as they were at one moment.
type reader struct {
	position
	stored *table
	recent sumsBy[cell] // the batch's cells that the query asks for
}

func newReader(b *batch, q *Query) reader {
	r, fields := reader{position: b.position, recent: sumsBy[cell]{}}, q.By|q.Of.fields()
	for c, s := range b.cells {
		if q.First <= c.day && c.day <= q.Last && q.matches(c.Group) {
			r.recent.at(cell{c.day, c.only(fields)}).add(s)
		}
	}
	return r
}

// rows returns every row of a query, in no order.
func (r *reader) rows(ctx context.Context, q Query, limit int) ([]*Row, error) {
	var rows []*Row
	byCell := map[cell]*Row{}
	at := func(period Day, g Group) *Row {
		c := cell{period, g.only(q.By)}
		row := byCell[c]
		if row == nil {
			row = &Row{Period: period, Group: c.Group}
			byCell[c], rows = row, append(rows, row)
		}
		return row
	}
	v := viewFor(q.Of.fields(), q.By)
	for _, s := range r.spans(&q) {
		period := q.period(s.first)
		for _, prefix := range q.prefixes(v, s) {
			for key, sums := range r.stored.scan(prefix, prefix) {
				if g := v.group(key); q.matches(g) {
					at(period, g).addEncoded(sums)
				}
				if len(rows) > limit {
					return nil, tooLarge(limit)
				}
			}
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
	for c, sums := range r.recent {
		if q.matches(c.Group) {
			at(q.period(c.day), c.Group).add(sums)
		}
	}
	if len(rows) > limit {
		return nil, tooLarge(limit)
	}
	return rows, nil
}

// spans covers the query's days, with whole months where it can.
func (r *reader) spans(q *Query) (spans []span) {
	for d := max(q.First, r.first); d <= min(q.Last, r.last); {
		month, next := d.month(), d.nextMonth()
		if q.By&ByDay == 0 && d == max(month, r.first) && q.Last >= min(next-1, r.last) {
			spans, d = append(spans, span{tagMonth, month}), next
		} else {
			spans, d = append(spans, span{tagDay, d}), d+1
		}
	}
	return spans
}

// prefixes returns the beginnings of the keys that may match: one for the filter, and one for
// the runs that have its job as their label.
func (q *Query) prefixes(v view, s span) [][]byte {
	own := v.appendKey(nil, s, q.Of)
	beforeJob := v.appendKey(nil, s, q.Of.only(^ByJob))
	if q.exactJob || bytes.Equal(own, beforeJob) {
		return [][]byte{own}
	}
	return [][]byte{own, append(beforeJob, nomad.LabelledJob(q.Of.Job, "")...)}
}

// topRows ranks the groups over all days, and reads only the top ones period by period. The
// others are what these leave of each period's total.
func (r *reader) topRows(ctx context.Context, q Query) ([]*Row, error) {
	groups, periods := q, q
	groups.By, periods.By = q.By&^byPeriod, q.By&byPeriod
	ranked, err := r.rows(ctx, groups, rankedMax)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(ranked, compareRows)
	rows, err := r.rows(ctx, periods, RowsMax)
	if err != nil {
		return nil, err
	}
	others := sumsBy[Day]{}
	for _, row := range rows {
		row.Others, others[row.Period] = true, &row.Sums
	}
	for _, top := range ranked[:min(q.Top, len(ranked))] {
		parts := []*Row{top}
		if periods.By != 0 {
			if parts, err = r.rows(ctx, q.within(top.Group), RowsMax); err != nil {
				return nil, err
			}
		}
		for _, part := range parts {
			others[part.Period].subtract(&part.Sums)
		}
		rows = append(rows, parts...)
		if len(rows) > RowsMax {
			return nil, tooLarge(RowsMax)
		}
	}
	return rows, nil
}
