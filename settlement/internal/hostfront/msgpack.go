package hostfront

import (
	"bufio"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"

	"github.com/hashicorp/go-msgpack/v2/codec"
)

// object is one of Nomad's structs. Decoding into maps preserves the fields of newer versions. Nomad gets
// each request encoded anew, so it can't read duplicate keys differently than the front did.
type object = map[string]any

// handle matches Nomad's, which encodes bytes and times as strings.
var handle = func() *codec.MsgpackHandle {
	h := &codec.MsgpackHandle{}
	h.RawToString = true
	h.MapType = reflect.TypeFor[object]()
	h.MaxDepth = math.MaxInt16 // readValue has checked the depth
	return h
}()

func encode(v any) (raw []byte, _ error) {
	err := codec.NewEncoderBytes(&raw, handle).Encode(v)
	return raw, err
}

// decode takes the result of readValue.
func decode(raw []byte, into any) error {
	return codec.NewDecoderBytes(raw, handle).Decode(into)
}

// text returns "" for anything but a string.
func text(v any) string {
	s, _ := v.(string)
	return s
}

// child returns nil for anything but an object.
func child(v any) object {
	o, _ := v.(object)
	return o
}

// elements returns the objects in a list or map. It refuses other elements: Nomad would read a list as a
// struct's fields in order, past our checks, and a nil can crash its servers.
func elements(v any) ([]object, error) {
	var values []any
	switch v := v.(type) {
	case nil:
	case []any:
		values = v
	case object:
		values = slices.Collect(maps.Values(v))
	default:
		return nil, denied("want a list or map, got %T", v)
	}
	objects := make([]object, len(values))
	for i, value := range values {
		objects[i] = child(value)
		if objects[i] == nil {
			return nil, denied("want an object, got %T", value)
		}
	}
	return objects, nil
}

// list is elements for a field that must be a list.
func list(v any) ([]object, error) {
	if child(v) != nil {
		return nil, denied("want a list, got a map")
	}
	return elements(v)
}

// checkElements applies elements to v, and then to each element's field along the path.
func checkElements(v any, path ...string) error {
	objects, err := elements(v)
	if err != nil || len(path) == 0 {
		return err
	}
	for _, o := range objects {
		if err := checkElements(o[path[0]], path[1:]...); err != nil {
			return err
		}
	}
	return nil
}

// limits bound one MessagePack value.
type limits struct {
	bytes, depth int
}

// bytesPerValue bounds the memory of decoded values, since one byte of input can become a map.
const bytesPerValue = 8

var errTooLarge = errors.New("the message is too large or too deeply nested")

// readValue returns the bytes of the next value. Its memory grows with what arrives, not with what is announced.
func readValue(in *bufio.Reader, l limits) ([]byte, error) {
	s := scanner{in: in, bytesMax: l.bytes, valuesLeft: int64(l.bytes / bytesPerValue)}
	err := s.value(l.depth)
	return s.raw, err
}

type scanner struct {
	in         *bufio.Reader
	raw        []byte
	bytesMax   int
	valuesLeft int64
}

func (s *scanner) value(depth int) error {
	size, children, err := s.head()
	if err != nil {
		return err
	}
	s.valuesLeft -= children
	if s.valuesLeft < 0 || children > 0 && depth == 0 {
		return errTooLarge
	}
	for range children {
		if err := s.value(depth - 1); err != nil {
			return err
		}
	}
	return s.take(size)
}

// head reads a value's type and length. It returns how many bytes or values follow.
func (s *scanner) head() (size, children int64, _ error) {
	first, err := s.number(1)
	switch {
	case err != nil:
	case first <= 0x7f, first >= 0xe0, first == 0xc0, first == 0xc2, first == 0xc3: // fixint, nil, bool
	case first <= 0x8f: // fixmap
		children = 2 * (first & 0x0f)
	case first <= 0x9f: // fixarray
		children = first & 0x0f
	case first <= 0xbf: // fixstr
		size = first & 0x1f
	case first >= 0xc4 && first <= 0xc6: // bin
		size, err = s.number(1 << (first - 0xc4))
	case first >= 0xca && first <= 0xd3: // float, uint, int
		size = 1 << (first & 3)
	case first >= 0xd9 && first <= 0xdb: // str
		size, err = s.number(1 << (first - 0xd9))
	case first == 0xdc, first == 0xdd: // array
		children, err = s.number(2 << (first - 0xdc))
	case first == 0xde, first == 0xdf: // map
		children, err = s.number(2 << (first - 0xde))
		children *= 2
	default: // Nomad uses no extension types
		err = fmt.Errorf("unsupported MessagePack type %#x", first)
	}
	return size, children, err
}

// number reads a big-endian number of up to four bytes.
func (s *scanner) number(size int64) (n int64, _ error) {
	start := len(s.raw)
	err := s.take(size)
	for _, b := range s.raw[start:] {
		n = n<<8 | int64(b)
	}
	return n, err
}

func (s *scanner) take(size int64) error {
	if size > int64(s.bytesMax-len(s.raw)) {
		return errTooLarge
	}
	for left := int(size); left > 0; {
		chunk, err := s.in.Peek(min(left, s.in.Size()))
		if err != nil {
			return err
		}
		s.raw = append(s.raw, chunk...)
		left -= len(chunk)
		_, _ = s.in.Discard(len(chunk)) // these bytes are buffered
	}
	return nil
}
