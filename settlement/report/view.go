package report

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"github.com/joulecloud/joule/settlement/ledger"
)

// By is a set of the things that sums are split by.
type By uint8

// The members of By.
const (
	ByCustomer By = 1 << iota
	ByJob
	BySupplier
	ByHost
	ByDay
	ByMonth

	byPeriod = ByDay | ByMonth
)

// Group names a set of leases. A zero field stands for all.
type Group struct {
	Customer ledger.CustomerID
	Supplier ledger.SupplierID
	Host     ledger.HostID
	Job      string
}

// only clears the fields that are not in by.
func (g Group) only(by By) Group {
	if by&ByCustomer == 0 {
		g.Customer = 0
	}
	if by&ByJob == 0 {
		g.Job = ""
	}
	if by&BySupplier == 0 {
		g.Supplier = 0
	}
	if by&ByHost == 0 {
		g.Host = 0
	}
	return g
}

// fields returns those that are set.
func (g Group) fields() (by By) {
	for field := ByCustomer; field <= ByHost; field <<= 1 {
		if g.only(field) != (Group{}) {
			by |= field
		}
	}
	return by
}

// id points to a field other than the job.
func (g *Group) id(field By) *uint32 {
	switch field {
	case ByCustomer:
		return (*uint32)(&g.Customer)
	case BySupplier:
		return (*uint32)(&g.Supplier)
	}
	return (*uint32)(&g.Host)
}

func (g Group) compare(o Group) int {
	return cmp.Or(cmp.Compare(g.Customer, o.Customer), cmp.Compare(g.Job, o.Job), cmp.Compare(g.Supplier, o.Supplier), cmp.Compare(g.Host, o.Host))
}

// view is an index into views.
type view byte

// views are the ways in which the file splits each day and each month, coarsest first. Keys
// have the fields in this order, so a query reads little more than the rows that it returns.
var views = [...][]By{
	{},
	{ByCustomer},
	{BySupplier},
	{ByCustomer, ByJob},
	{BySupplier, ByHost},
	{ByCustomer, BySupplier, ByHost},
	{BySupplier, ByCustomer, ByJob},
	{ByCustomer, ByJob, BySupplier, ByHost},
	{BySupplier, ByHost, ByCustomer, ByJob},
}

// viewFor returns the coarsest view that has all fields of filter and by, and begins with as
// many of the filter's as possible.
func viewFor(filter, by By) (best view) {
	most := -1
	for i, fields := range views {
		has, leading := byPeriod, 0
		for n, field := range fields {
			has |= field
			if leading == n && filter&field != 0 {
				leading++
			}
		}
		if (filter|by)&^has == 0 && leading > most {
			best, most = view(i), leading
		}
	}
	return best
}

// span is a day or a month, for which the file has sums.
type span struct {
	tag   byte
	first Day
}

// keyHead is the size of span and view. The span comes first, so that a write touches only
// the pages of the current day and month.
const keyHead = 1 + 4 + 1

// appendKey appends a group's key up to its first zero field.
func (v view) appendKey(b []byte, s span, g Group) []byte {
	b = append(binary.BigEndian.AppendUint32(append(b, s.tag), uint32(s.first)), byte(v))
	for _, field := range views[v] {
		switch {
		case g.only(field) == Group{}:
			return b
		case field == ByJob:
			b = append(append(b, g.Job...), 0)
		default:
			b = binary.BigEndian.AppendUint32(b, *g.id(field))
		}
	}
	return b
}

func (v view) group(key []byte) (g Group) {
	key = key[keyHead:]
	for _, field := range views[v] {
		if field == ByJob {
			end := bytes.IndexByte(key, 0)
			g.Job, key = string(key[:end]), key[end+1:]
		} else {
			*g.id(field), key = binary.BigEndian.Uint32(key), key[4:]
		}
	}
	return g
}
