package commandtest

import (
	"context"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// madeUp answers what the server has no method for, so that a new call needs none:
// each number is 1, each text its field's name, each list has one element.
func (s *Server) madeUp(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		resp, err := next(ctx, req)
		method, ok := req.Spec().Schema.(protoreflect.MethodDescriptor)
		if connect.CodeOf(err) != connect.CodeUnimplemented || !ok {
			return resp, err
		}
		defer s.mu.Unlock()
		if err := s.enter(ctx, string(method.Name()), req.Any().(proto.Message)); err != nil {
			return nil, err
		}
		m := dynamicpb.NewMessage(method.Output())
		makeUp(m, 2)
		return connect.NewResponse(m), nil
	}
}

func makeUp(m protoreflect.Message, deep int) {
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		switch {
		case f.IsList() && f.Message() != nil && deep > 0:
			makeUp(m.Mutable(f).List().AppendMutable().Message(), deep-1)
		case f.IsList() && f.Message() == nil:
			m.Mutable(f).List().Append(madeUpValue(f))
		case f.IsList() || f.IsMap():
		case f.Message() != nil && deep > 0:
			makeUp(m.Mutable(f).Message(), deep-1)
		case f.Message() == nil:
			m.Set(f, madeUpValue(f))
		}
	}
}

func madeUpValue(f protoreflect.FieldDescriptor) protoreflect.Value {
	switch f.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(true)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(1)
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(strings.ReplaceAll(string(f.Name()), "_", "-"))
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte{1})
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(1)
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOfUint64(1)
	case protoreflect.DoubleKind:
		return protoreflect.ValueOfFloat64(1)
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(1)
	}
	return protoreflect.ValueOfInt64(1)
}
