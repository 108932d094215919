package ledger

import (
	"fmt"

	"github.com/joulecloud/joule/settlement/dimension"
)

// ExtraChanges are the extra prices of a SetOffer. One that isn't Set stays as it is, so a
// client that doesn't know a dimension can't make it free by accident.
type ExtraChanges [dimension.Extras]struct {
	Set   bool
	Price NUSD
}

// applyTo returns the prices after the changes.
func (c ExtraChanges) applyTo(p ExtraPrices) ExtraPrices {
	for i, change := range c {
		if change.Set {
			p[i] = change.Price
		}
	}
	return p
}

// ExtraLimits are a job's limits on the extra dimensions.
type ExtraLimits [dimension.Extras]struct {
	MaxPrice NUSD   // 0: not given, see checkMaxPrices
	MaxPerMs uint64 // lowers the dimension's own bound; 0: not given
}

func (c ExtraLimits) maxPrices() (p ExtraPrices) {
	for i, limit := range c {
		p[i] = limit.MaxPrice
	}
	return p
}

// registerExtraCommands adds the kinds that dimension.Table names to the table of commands.
func registerExtraCommands() {
	register := func(kind uint16, like CommandKind, create func() Command) {
		if commands[kind].create != nil {
			panic(fmt.Sprintf("ledger: command kind %d is used twice", kind))
		}
		commands[kind] = commands[like].from(create)
	}
	for i := range dimension.Extras {
		kinds := dimension.Extra(i).Kinds
		register(kinds.Offer, KindSetOffer, func() Command {
			c := new(SetOffer)
			c.Extra[i].Set = true
			return c
		})
		register(kinds.Lease, KindOpenLease, func() Command {
			c := new(OpenLease)
			c.Extra[i].MaxPrice = 1
			return c
		})
		register(kinds.Batch, KindUsageBatch, func() Command {
			return &UsageBatch{Records: []Record{{Compact: true, Extra: ExtraClaim{Known: 1 << i}}}}
		})
	}
}

// ExtraOffered follows the OfferSet of an offer that has extra prices.
type ExtraOffered struct {
	Host   HostID
	Prices ExtraPrices
}

func (*ExtraOffered) Kind() EntryKind { return EntryExtraOffer }

func (o *ExtraOffered) Fields(f *Fields) {
	Num(f, "host", &o.Host)
	trimmed(f, "prices", o.Prices[:])
}

// ExtraAgreed follows the LeaseOpened of a lease that has extra prices.
type ExtraAgreed struct {
	Lease    LeaseID
	Prices   ExtraPrices
	MaxPerMs ExtraTotals // the bounds of rule U6; 0 for a dimension without a price
}

func (*ExtraAgreed) Kind() EntryKind { return EntryExtraAgreed }

func (a *ExtraAgreed) Fields(f *Fields) {
	Num(f, "lease", &a.Lease)
	trimmed(f, "prices", a.Prices[:])
	trimmed(f, "max_per_ms", a.MaxPerMs[:])
}

func (a *ExtraAgreed) lease() LeaseID { return a.Lease }

// ExtraUsage is Usage for the extra dimensions. It precedes each Usage of a lease once its
// host has reported any.
type ExtraUsage struct {
	Lease                    LeaseID
	Known                    ExtraKnown // in any record so far
	Billed, Standby, Refused ExtraTotals
}

func (*ExtraUsage) Kind() EntryKind { return EntryExtraUsage }

func (u *ExtraUsage) Fields(f *Fields) {
	Num(f, "lease", &u.Lease)
	Num(f, "known", &u.Known)
	trimmed(f, "billed", u.Billed[:])
	trimmed(f, "standby", u.Standby[:])
	trimmed(f, "refused", u.Refused[:])
}

func (u *ExtraUsage) lease() LeaseID { return u.Lease }

// width is the length of v without its trailing zero values.
func width[T comparable](v []T) int {
	var zero T
	n := len(v)
	for n > 0 && v[n-1] == zero {
		n--
	}
	return n
}

// trimmed lists the width of v and that many numbers. A version with more dimensions so
// writes the same bytes until they are used.
func trimmed[T number](f *Fields, name string, v []T) {
	at, n := f.offset(), uint8(width(v))
	Num(f, name, &n)
	if int(n) > len(v) {
		f.fail(name, at, "has %d extra dimensions, more than this version knows", n)
		return
	}
	if f.In != nil {
		clear(v)
	}
	for i := range n {
		Num(f, name, &v[i])
	}
	if width(v) != int(n) {
		f.fail(name, at, "ends with a zero")
	}
}
