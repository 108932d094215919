package render

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

// namer gives a message's field its name in JSON; "" leaves the field out. It
// sees the message that holds the field, since an amount's unit may depend on
// the currency beside it.
type namer func(parent protoreflect.Message, field protoreflect.FieldDescriptor) string

// message is a message of the API as JSON. Every field is there, whatever its
// value, in the order of the API's definition and under its own snake_case name
// unless name says otherwise. Integers are JSON numbers, also 64-bit ones; an amount's
// exact decimal text follows it, balance_usd after balance_nusd; an
// enum is its value's name without the type's prefix, null where unspecified;
// an absent message is null; bytes are lower-case hex.
type message struct {
	m    proto.Message
	name namer
}

// JSON wraps a message of the API for printing. currency is that of the amounts whose message names none.
func JSON(m proto.Message, currency joulev1.Currency) json.Marshaler {
	return message{m, units(currency)}
}

// PlainJSON wraps a message for printing under the API's own field names, without units.
func PlainJSON(m proto.Message) json.Marshaler {
	return message{m, func(_ protoreflect.Message, field protoreflect.FieldDescriptor) string { return string(field.Name()) }}
}

// MarshalJSON implements json.Marshaler.
func (m message) MarshalJSON() ([]byte, error) {
	return appendMessage(nil, m.m.ProtoReflect(), m.name)
}

func appendMessage(b []byte, m protoreflect.Message, name namer) ([]byte, error) {
	b = append(b, '{')
	first := true
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		key := name(m, field)
		if key == "" {
			continue
		}
		if !first {
			b = append(b, ',')
		}
		first = false
		b = append(strconv.AppendQuote(b, key), ':')
		var err error
		if b, err = appendField(b, m, field, name); err != nil {
			return nil, err
		}
		b = appendExact(b, m, field, key)
	}
	return append(b, '}'), nil
}

// appendExact puts an amount's decimal text beside its number: many readers of JSON
// round numbers above 2⁵³, which is 9 million dollars in billionths.
func appendExact(b []byte, m protoreflect.Message, field protoreflect.FieldDescriptor, key string) []byte {
	if field.Kind() != protoreflect.Int64Kind || field.IsList() {
		return b
	}
	for _, c := range []money.Currency{money.USD, money.Joule} {
		words := strings.Split(key, "_")
		if at := slices.Index(words, c.Suffix()); at >= 0 {
			words[at] = strings.ToLower(c.String())
			b = append(strconv.AppendQuote(append(b, ','), strings.Join(words, "_")), ':')
			return strconv.AppendQuote(b, money.Number(c, m.Get(field).Int()))
		}
	}
	return b
}

func appendField(b []byte, m protoreflect.Message, field protoreflect.FieldDescriptor, name namer) ([]byte, error) {
	switch {
	case field.IsMap():
		return nil, fmt.Errorf("encode field %s: maps have no stable order", field.FullName())
	case field.IsList():
		list := m.Get(field).List()
		b = append(b, '[')
		for i := range list.Len() {
			if i > 0 {
				b = append(b, ',')
			}
			var err error
			if b, err = appendValue(b, list.Get(i), field, name); err != nil {
				return nil, err
			}
		}
		return append(b, ']'), nil
	case field.HasPresence() && !m.Has(field):
		return append(b, "null"...), nil
	}
	return appendValue(b, m.Get(field), field, name)
}

func appendValue(b []byte, v protoreflect.Value, field protoreflect.FieldDescriptor, name namer) ([]byte, error) {
	switch field.Kind() {
	case protoreflect.BoolKind:
		return strconv.AppendBool(b, v.Bool()), nil
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind,
		protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
		return strconv.AppendInt(b, v.Int(), 10), nil
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind, protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return strconv.AppendUint(b, v.Uint(), 10), nil
	case protoreflect.DoubleKind:
		number, err := json.Marshal(v.Float())
		return append(b, number...), err
	case protoreflect.StringKind:
		return AppendString(b, v.String())
	case protoreflect.BytesKind:
		return AppendString(b, hex.EncodeToString(v.Bytes()))
	case protoreflect.EnumKind:
		return appendEnum(b, v.Enum(), field.Enum())
	case protoreflect.MessageKind:
		return appendMessage(b, v.Message(), name)
	}
	return nil, fmt.Errorf("encode field %s: kind %s has no form here", field.FullName(), field.Kind())
}

// AppendString appends s to b as a JSON string.
func AppendString(b []byte, s string) ([]byte, error) {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(s); err != nil {
		return nil, fmt.Errorf("encode text: %w", err)
	}
	return append(b, bytes.TrimSuffix(buf.Bytes(), []byte{'\n'})...), nil
}

func appendEnum(b []byte, n protoreflect.EnumNumber, enum protoreflect.EnumDescriptor) ([]byte, error) {
	if n == 0 {
		return append(b, "null"...), nil
	}
	value := enum.Values().ByNumber(n)
	if value == nil { // from a newer server
		return strconv.AppendInt(b, int64(n), 10), nil
	}
	prefix := strings.ToUpper(string(enum.Name())) + "_"
	return AppendString(b, strings.TrimPrefix(string(value.Name()), prefix))
}
