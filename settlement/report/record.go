package report

import "encoding/binary"

// The first byte of a key says what its record is. Texts in keys end in a zero byte, which
// the ledger allows in none.
const (
	tagPosition   = '@'
	tagAccount    = 'a' // id → name
	tagHost       = 'h' // id → supplier
	tagWithdrawal = 'w' // id → the account that pays
	tagLease      = 'l' // id → lease
	tagDay        = 'd' // day, view, group → Sums
	tagMonth      = 'm' // its first day, view, group → Sums
	tagPayment    = 'p' // owner, day and entry inverted → Payment
	tagRef        = 'r' // reference in lower case, entry → Payment
	tagName       = 'n' // name in lower case, Name
	tagAlloc      = 'o' // the beginning of an allocation's id, lease
	tagJob        = 'j' // customer, job as the ledger names it, lease
)

func idKey[ID ~uint32 | ~uint64](tag byte, id ID) []byte {
	return binary.BigEndian.AppendUint64([]byte{tag}, uint64(id))
}

func textKey(tag byte, text string) []byte { return append([]byte{tag}, text...) }

func appendUints(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendText(b []byte, s string) []byte { return append(appendUints(b, uint64(len(s))), s...) }

// value is the unread rest of what appendUints and appendText wrote.
type value []byte

func (v *value) uint() uint64 {
	n, size := binary.Uvarint(*v)
	*v = (*v)[size:]
	return n
}

func (v *value) int() int64 { return int64(v.uint()) }

func (v *value) uints(to []uint64) {
	for i := range to {
		to[i] = v.uint()
	}
}

func (v *value) text() string {
	n := v.uint()
	s := string((*v)[:n])
	*v = (*v)[n:]
	return s
}
