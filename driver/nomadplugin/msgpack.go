package nomadplugin

import (
	"reflect"

	"github.com/hashicorp/go-msgpack/v2/codec"
)

// msgpack follows the agent's conventions: fields are named by their codec tags, and
// strings use MessagePack's old raw type, which doesn't distinguish them from bytes.
var msgpack = func() *codec.MsgpackHandle {
	h := &codec.MsgpackHandle{}
	h.RawToString = true
	h.MapType = reflect.TypeFor[map[string]any]()
	h.TypeInfos = codec.NewTypeInfos([]string{"codec"})
	return h
}()

// Decode decodes MessagePack: a configuration that the agent has parsed by a schema, or the
// state in a task's handle.
func Decode(b []byte, into any) error {
	return codec.NewDecoderBytes(b, msgpack).Decode(into)
}

// Encode writes what Decode reads.
func Encode(v any) ([]byte, error) {
	b := []byte{}
	err := codec.NewEncoderBytes(&b, msgpack).Encode(v)
	return b, err
}
