package wire

import (
	"encoding/binary"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
)

// A record of version 3 is a compact record followed by extra dimensions: a byte with a bit
// for each that is known, then the active and the standby total of each as uvarints. A record
// that knows none is written as version 1 or 2.
const (
	extraVersion = 3
	extraSizeMax = 1 + dimension.Extras*2*binary.MaxVarintLen64
)

// isCompactRecord reports whether records of this version begin as compact ones.
func isCompactRecord(version byte) bool { return version == compactVersion || version == extraVersion }

func appendExtra(dst []byte, c *ExtraClaim) []byte {
	dst = append(dst, byte(c.Known))
	for i := range c.Active {
		if c.Known.Has(i) {
			dst = binary.AppendUvarint(binary.AppendUvarint(dst, c.Active[i]), c.Standby[i])
		}
	}
	return dst
}

// readExtra is the inverse of appendExtra. size is 0 if b doesn't begin with a valid encoding.
func readExtra(b []byte) (c ExtraClaim, size int) {
	if len(b) == 0 || b[0] == 0 || b[0]>>dimension.Extras != 0 {
		return c, 0
	}
	c.Known, size = ledger.ExtraKnown(b[0]), 1
	for i := range c.Active {
		if !c.Known.Has(i) {
			continue
		}
		for _, total := range [...]*uint64{&c.Active[i], &c.Standby[i]} {
			v, n := binary.Uvarint(b[size:])
			if n <= 0 || n > 1 && b[size+n-1] == 0 { // a record has one encoding, which is signed
				return c, 0
			}
			*total, size = v, size+n
		}
	}
	return c, size
}

func (d *decoder) extra() ExtraClaim {
	c, size := readExtra(d.b[d.off:])
	switch {
	case size > 0:
		d.off += size
	case d.left() > 0 && d.b[d.off]>>dimension.Extras != 0:
		d.fail("extra", d.off, ErrUnknownVersion, "has an unknown dimension: %#x", d.b[d.off])
	default:
		d.fail("extra", d.off, nil, "is empty, cut short or longer than needed")
	}
	return c
}
