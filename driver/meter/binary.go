package meter

import (
	"encoding/binary"
	"errors"

	"github.com/joulecloud/joule/settlement/dimension"
)

// AppendBinary appends the meter's whole state, as its JSON form holds it, in a
// fraction of the time. It implements encoding.BinaryAppender.
func (m *Meter) AppendBinary(b []byte) ([]byte, error) {
	extras := len(m.Extra)
	for extras > 0 && m.Extra[extras-1] == (Extra{}) {
		extras--
	}
	first := binaryVersion + byte(extras)
	if m.UnconfirmedNs != 0 {
		first |= hasUnconfirmed
	}
	c := coder{b: append(b, first)}
	m.code(&c, first)
	return c.b, nil
}

// UnmarshalBinary is the inverse of AppendBinary.
func (m *Meter) UnmarshalBinary(b []byte) error {
	if len(b) == 0 || extrasOf(b[0]) < 0 || extrasOf(b[0]) > dimension.Extras {
		return errors.New("decode meter: unknown version: upgrade hostd")
	}
	c := coder{b: b[1:], reading: true}
	*m = Meter{}
	if m.code(&c, b[0]); c.bad || len(c.b) > 0 {
		return errors.New("decode meter: the bytes don't fit")
	}
	return nil
}

// The first byte is binaryVersion plus the number of extra dimensions that follow. An older
// hostd so still reads the meters of leases that have none.
const binaryVersion = 1

// hasUnconfirmed is set in the first byte if UnconfirmedNs follows, which release 0.7 doesn't have.
const hasUnconfirmed = 0x80

func extrasOf(first byte) int { return int(first&^hasUnconfirmed) - binaryVersion }

// code writes or reads the fields. Their order is on disk: a change takes a new version.
func (m *Meter) code(c *coder, first byte) {
	if first&hasUnconfirmed != 0 {
		num(c, &m.UnconfirmedNs)
	}
	for i := range extrasOf(first) {
		m.Extra[i].code(c)
	}
	num(c, &m.Held.GPUs)
	num(c, &m.Held.MemoryMiB)
	num(c, &m.State)
	num(c, &m.Epoch)
	for _, s := range []*Sum{&m.Active, &m.Standby} {
		num(c, &s.WallNs)
		num(c, &s.CPUUsec)
	}
	num(c, &m.SegmentNs)
	num(c, &m.LastNs)
	num(c, &m.CPUBase)
	flag(c, &m.CPUSeen)
	num(c, &m.Quality)
	flag(c, &m.CPUUnread)
	num(c, &m.GPUFromUs)
	flag(c, &m.GPUUnread)
	n := uint32(len(m.Devices))
	num(c, &n)
	for i := range n {
		if c.reading {
			if c.bad {
				return
			}
			m.Devices = append(m.Devices, Device{})
		}
		m.Devices[i].code(c)
	}
}

func (x *Extra) code(c *coder) {
	flag(c, &x.Seen)
	num(c, &x.Last)
	for _, s := range []*ExtraSum{&x.Active, &x.Standby} {
		num(c, &s.Total)
		num(c, &s.PendingNs)
	}
}

func (d *Device) code(c *coder) {
	text(c, &d.UUID)
	num(c, &d.LostActiveNs)
	num(c, &d.LostStandbyNs)
	flag(c, &d.Lost)
	num(c, &d.LostFromNs)
	num(c, &d.Busy.PercentUs)
	num(c, &d.Busy.LastUs)
	flag(c, &d.Busy.Seen)
	flag(c, &d.Busy.Gap)
	num(c, &d.EnergyMJ)
	num(c, &d.EnergyBase)
	flag(c, &d.EnergySeen)
	flag(c, &d.EnergyUnread)
}

// coder writes fields, or reads them in the same order.
type coder struct {
	b       []byte
	reading bool
	bad     bool // what was read didn't fit
}

func num[T ~uint8 | ~uint32 | ~uint64 | ~int64](c *coder, v *T) {
	if !c.reading {
		c.b = binary.AppendUvarint(c.b, uint64(*v))
		return
	}
	x, n := binary.Uvarint(c.b)
	if *v = T(x); n <= 0 || uint64(*v) != x {
		c.bad, c.b = true, nil
		return
	}
	c.b = c.b[n:]
}

func flag(c *coder, v *bool) {
	var x uint8
	if *v {
		x = 1
	}
	num(c, &x)
	*v = x == 1
	c.bad = c.bad || x > 1
}

func text(c *coder, v *string) {
	n := uint64(len(*v))
	num(c, &n)
	switch {
	case !c.reading:
		c.b = append(c.b, *v...)
	case n > uint64(len(c.b)):
		c.bad, c.b = true, nil
	default:
		*v, c.b = string(c.b[:n]), c.b[n:]
	}
}
