package wire

import (
	"encoding/binary"
	"math/bits"

	"github.com/joulecloud/joule/settlement/ledger"
)

// A compact record (version 2) takes about a third of version 1's bytes. It has: the
// version byte; eight bytes with each number's length in four bits, and the final flag; the
// previous record's hash; and the numbers without leading zeros.
const (
	compactVersion = 2
	compactLengths = 1
	compactPrev    = compactLengths + 8
	compactHead    = compactPrev + len(Hash{})
)

// recordNumbers are the numbers of a compact record in their order, with the most
// bytes that each has.
var recordNumbers = [15]struct {
	name string
	most int
}{
	{"lease", 8}, {"seq", 8}, {"epoch", 4}, {"known", 1},
	{"active.wall_ms", 8}, {"active.cpu_ms", 8}, {"active.gpu_ms", 8}, {"active.memory_mib_ms", 8},
	{"standby.wall_ms", 8}, {"standby.cpu_ms", 8}, {"standby.gpu_ms", 8}, {"standby.memory_mib_ms", 8},
	{"gpu_busy_ms", 8}, {"gpu_energy_mj", 8}, {"quality", 4},
}

// compactFinal is where in the lengths the bit stands that says whether a record is
// final.
const compactFinal = 4 * len(recordNumbers)

func appendCompactRecord(dst []byte, r *Record) []byte {
	start := len(dst)
	dst = append(dst, compactVersion, 0, 0, 0, 0, 0, 0, 0, 0)
	dst = append(dst, r.Prev[:]...)
	var lengths uint64
	for i, v := range [len(recordNumbers)]uint64{
		uint64(r.Lease), r.Seq, uint64(r.Epoch), uint64(r.Known),
		r.Active.WallMs, r.Active.CPUMs, r.Active.GPUMs, r.Active.MemoryMiBMs,
		r.Standby.WallMs, r.Standby.CPUMs, r.Standby.GPUMs, r.Standby.MemoryMiBMs,
		r.GPUBusyMs, r.GPUEnergyMJ, uint64(r.Quality),
	} {
		n := (bits.Len64(v) + 7) / 8
		lengths |= uint64(n) << (4 * i)
		dst = binary.LittleEndian.AppendUint64(dst, v)
		dst = dst[:len(dst)-8+n]
	}
	if r.Final {
		lengths |= 1 << compactFinal
	}
	binary.LittleEndian.PutUint64(dst[start+compactLengths:], lengths)
	if r.Extra.Known != 0 {
		dst[start] = extraVersion
		dst = appendExtra(dst, &r.Extra)
	}
	return dst
}

// compactRecord decodes the next record, which is a compact one.
func (d *decoder) compactRecord(r *ledger.Record) {
	at := d.off
	head := d.Take("record", compactHead)
	if head == nil {
		return
	}
	lengths := binary.LittleEndian.Uint64(head[compactLengths:])
	if lengths>>compactFinal > 1 {
		d.fail("final", at+compactLengths, nil, "must be 0 or 1, got %d", lengths>>compactFinal)
		return
	}
	var v [len(recordNumbers)]uint64
	b := d.b[d.off:]
	for i := range v {
		n := int(lengths >> (4 * i) & 15)
		if n == 0 {
			continue
		}
		if n > recordNumbers[i].most || n > len(b) {
			d.fail(recordNumbers[i].name, len(d.b)-len(b), nil, "has %d bytes, at most %d, %d left", n, recordNumbers[i].most, len(b))
			return
		}
		if len(b) >= 8 {
			v[i] = binary.LittleEndian.Uint64(b) << (64 - 8*n) >> (64 - 8*n)
		} else {
			var last [8]byte
			copy(last[:], b[:n])
			v[i] = binary.LittleEndian.Uint64(last[:])
		}
		if b[n-1] == 0 {
			d.fail(recordNumbers[i].name, len(d.b)-len(b), nil, "a number of %d bytes could be shorter", n)
			return
		}
		b = b[n:]
	}
	d.off = len(d.b) - len(b)
	r.Extra = (ExtraClaim{})
	if head[0] == extraVersion {
		r.Extra = d.extra()
	}
	// Field by field: a composite literal would be built on the stack and copied.
	r.Compact, r.Final = true, lengths>>compactFinal == 1
	r.Prev, r.Hash = Hash(head[compactPrev:]), HashRecord(d.b[at:d.off])
	r.Lease, r.Seq, r.Epoch, r.Known = ledger.LeaseID(v[0]), v[1], uint32(v[2]), Known(v[3])
	r.Active = Totals{WallMs: v[4], CPUMs: v[5], GPUMs: v[6], MemoryMiBMs: v[7]}
	r.Standby = Totals{WallMs: v[8], CPUMs: v[9], GPUMs: v[10], MemoryMiBMs: v[11]}
	r.GPUBusyMs, r.GPUEnergyMJ, r.Quality = v[12], v[13], Quality(v[14])
}

// recordLen returns the length of the record at the start of b, without its extra
// dimensions, or 0 if there is no valid one.
func recordLen(b []byte) int {
	if len(b) < compactHead || !isCompactRecord(b[0]) {
		if len(b) < RecordSize || b[recVersion] != recordVersion || b[recFinal] > 1 {
			return 0
		}
		return RecordSize
	}
	lengths := binary.LittleEndian.Uint64(b[compactLengths:])
	if lengths>>compactFinal > 1 {
		return 0
	}
	at := compactHead
	for i := range recordNumbers {
		n := int(lengths >> (4 * i) & 15)
		at += n
		if n > recordNumbers[i].most || at > len(b) || n > 0 && b[at-1] == 0 {
			return 0
		}
	}
	return at
}
