package joulev1

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/joulecloud/joule/settlement/dimension"
)

// dimensionField returns the field of Prices or Totals for row i of dimension.Table.
func dimensionField(m protoreflect.Message, i int) protoreflect.FieldDescriptor {
	return m.Descriptor().Fields().ByNumber(protoreflect.FieldNumber(i + 1))
}

// NewPrices returns a message in which every price is set.
func NewPrices(v dimension.Prices) *Prices {
	p := new(Prices)
	for i, nusd := range v {
		p.Set(i, nusd)
	}
	return p
}

// Set sets the price of dimension i.
func (x *Prices) Set(i int, nusd int64) {
	m := x.ProtoReflect()
	m.Set(dimensionField(m, i), protoreflect.ValueOfInt64(nusd))
}

// Has reports whether the price of extra dimension i is present. Clients and servers that
// don't know the dimension leave it out.
func (x *Prices) Has(i int) bool {
	m := x.ProtoReflect()
	return m.Has(dimensionField(m, i))
}

// FirstMissingIn names the first extra dimension that costs something in x and is absent
// from other; "": none.
func (x *Prices) FirstMissingIn(other *Prices) string {
	for i, nusd := range x.Vector() {
		if i >= dimension.Core && nusd != 0 && !other.Has(i) {
			return dimension.Table[i].Name
		}
	}
	return ""
}

// Vector returns the prices by dimension. x may be nil.
func (x *Prices) Vector() (v dimension.Prices) {
	m := x.ProtoReflect()
	for i := range v {
		v[i] = m.Get(dimensionField(m, i)).Int()
	}
	return v
}

// NewTotals returns the totals as a message.
func NewTotals(v dimension.Totals) *Totals {
	t := new(Totals)
	m := t.ProtoReflect()
	for i, n := range v {
		if n != 0 {
			m.Set(dimensionField(m, i), protoreflect.ValueOfUint64(n))
		}
	}
	return t
}

// Vector returns the totals by dimension. x may be nil.
func (x *Totals) Vector() (v dimension.Totals) {
	m := x.ProtoReflect()
	for i := range v {
		v[i] = m.Get(dimensionField(m, i)).Uint()
	}
	return v
}
