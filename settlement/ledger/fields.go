package ledger

import (
	"encoding/binary"
	"math/bits"
	"slices"
)

// Fields visits the fields of a command, a fact or a row of a State. Each type lists its
// fields once, in its method Fields, in wire order and with the names that errors use. The
// same method writes them to Out, reads them from In, or writes them for the hash of a
// key's input (rule M7).
//
// A number is as wide as its type, and the length of a text or a list is a uint32. In a
// hash both take 8 bytes.
type Fields struct {
	Out []byte
	In  Source // nil: the fields are written

	hashed bool
}

// Source is the decoder that fields are read from. After its first error it returns zero
// values.
type Source interface {
	Take(field string, n int) []byte                  // the next n bytes
	Text(field string) string                         // a text
	Bytes(field string) []byte                        // a text, without copying it
	Count(field string, size int) int                 // of a list, each of whose elements has at least size bytes
	Push(list string)                                 // what follows is in that list
	At(i int)                                         // and there in element i
	Pop()                                             // the list ends
	Offset() int                                      // of what comes next
	Fail(field string, at int, f string, args ...any) // the field there is wrong
	FailUnknown(field string, at int, got uint64)     // the field there is of a later version
}

// Lister is a type that lists its fields.
type Lister interface{ Fields(f *Fields) }

type number interface {
	~uint8 | ~uint16 | ~uint32 | ~uint64 | ~int64
}

// Num lists a number.
func Num[T number](f *Fields, name string, v *T) {
	size := bits.Len64(uint64(^T(0))) / 8
	if f.In != nil {
		*v = T(f.number(name, size))
		return
	}
	f.put(uint64(*v), size)
}

// put appends a number. It changes only Out's length unless Out must grow, which avoids the
// garbage collector's write barrier.
func (f *Fields) put(v uint64, size int) {
	if f.hashed {
		size = 8
	}
	n := len(f.Out)
	if n+8 > cap(f.Out) {
		f.Out = slices.Grow(f.Out, 256)
	}
	binary.LittleEndian.PutUint64(f.Out[n:n+8], v) // what is too much is cut off
	f.Out = f.Out[:n+size]
}

// putText appends a text and its length.
func putText[T string | []byte](f *Fields, v T) {
	f.put(uint64(len(v)), 4)
	n := len(f.Out)
	if n+len(v) > cap(f.Out) {
		f.Out = slices.Grow(f.Out, len(v)+256)
	}
	f.Out = f.Out[:n+len(v)]
	copy(f.Out[n:], v)
}

func (f *Fields) number(name string, size int) uint64 {
	switch b := f.In.Take(name, size); len(b) {
	case 1:
		return uint64(b[0])
	case 2:
		return uint64(binary.LittleEndian.Uint16(b))
	case 4:
		return uint64(binary.LittleEndian.Uint32(b))
	case 8:
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

// offset and fail act only while reading.
func (f *Fields) offset() int {
	if f.In == nil {
		return 0
	}
	return f.In.Offset()
}

func (f *Fields) fail(name string, at int, format string, args ...any) {
	if f.In != nil {
		f.In.Fail(name, at, format, args...)
	}
}

// Bool lists a flag.
func (f *Fields) Bool(name string, v *bool) {
	if f.In == nil {
		n := uint64(0)
		if *v {
			n = 1
		}
		f.put(n, 1)
		return
	}
	at := f.In.Offset()
	n := f.number(name, 1)
	*v = n == 1
	if n > 1 {
		f.In.Fail(name, at, "must be 0 or 1, got %d", n)
	}
}

// Text lists a string.
func (f *Fields) Text(name string, v *string) {
	if f.In != nil {
		*v = f.In.Text(name)
		return
	}
	putText(f, *v)
}

// Bytes lists a text that is not copied when it is read.
func (f *Fields) Bytes(name string, v *[]byte) {
	if f.In != nil {
		*v = f.In.Bytes(name)
		return
	}
	putText(f, *v)
}

// Raw lists as many bytes as v has, without their number: a key, a hash.
func (f *Fields) Raw(name string, v []byte) {
	if f.In != nil {
		copy(v, f.In.Take(name, len(v)))
		return
	}
	f.Out = append(f.Out, v...)
}

// Prices lists prices, all by one name.
func (f *Fields) Prices(name string, p *Prices) {
	Num(f, name, &p.Base)
	Num(f, name, &p.CPU)
	Num(f, name, &p.GPU)
	Num(f, name, &p.Memory)
}

// Resources lists resources, all by one name.
func (f *Fields) Resources(name string, r *Resources) {
	Num(f, name, &r.MilliCores)
	Num(f, name, &r.MemoryMiB)
	Num(f, name, &r.GPUs)
}

// Totals lists totals as one field.
func (f *Fields) Totals(name string, t *Totals) {
	if f.In == nil {
		for _, v := range [...]uint64{t.WallMs, t.CPUMs, t.GPUMs, t.MemoryMiBMs} {
			f.put(v, 8)
		}
		return
	}
	*t = Totals{}
	if b := f.In.Take(name, 4*8); b != nil {
		at := func(i int) uint64 { return binary.LittleEndian.Uint64(b[8*i:]) }
		*t = Totals{WallMs: at(0), CPUMs: at(1), GPUMs: at(2), MemoryMiBMs: at(3)}
	}
}

// List lists the elements of a list; one without any is read as nil.
func List[T any, P interface {
	*T
	Lister
}](f *Fields, name string, list *[]T) {
	listOf(f, name, list, func(v *T, f *Fields) { P(v).Fields(f) })
}

// Texts lists strings.
func (f *Fields) Texts(name string, list *[]string) {
	listOf(f, name, list, func(v *string, f *Fields) { f.Text("text", v) })
}

func listOf[T any](f *Fields, name string, list *[]T, fields func(*T, *Fields)) {
	if f.In == nil {
		f.put(uint64(len(*list)), 4)
		for i := range *list {
			fields(&(*list)[i], f)
		}
		return
	}
	*list = nil
	var least Fields // what an element has at least: as much as an empty one
	fields(new(T), &least)
	n := f.In.Count(name, len(least.Out))
	if n == 0 {
		return
	}
	*list = make([]T, n)
	f.In.Push(name)
	for i := range *list {
		f.In.At(i)
		fields(&(*list)[i], f)
	}
	f.In.Pop()
}
