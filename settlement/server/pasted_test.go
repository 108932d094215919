package server_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Every request that has a reference, a destination or a namespace refuses one that
// only looks right.
func TestPastedTextIsChecked(t *testing.T) {
	f := start(t)
	f.evidenced()
	before, fields := f.state(true), 0
	for _, g := range f.good() {
		for _, name := range []protoreflect.Name{"ref", "to", "namespace"} {
			m := g.req.ProtoReflect()
			field := m.Descriptor().Fields().ByName(name)
			if field == nil {
				continue
			}
			fields++
			for _, text := range []string{"a\u200b1", "a1 ", "\ufeffa1", "a\u00a01", "a\u202e1", "a1\ufe0f", "a\u31641"} {
				m.Set(field, protoreflect.ValueOfString(text))
				out := reflect.ValueOf(f.api).MethodByName(g.name).Call([]reflect.Value{reflect.ValueOf(t.Context()), reflect.ValueOf(g.req)})
				if err, _ := out[1].Interface().(error); reason(err) != joulev1.ErrorReason_ERROR_REASON_INVALID ||
					!strings.HasPrefix(err.Error(), string(name)) || !strings.Contains(err.Error(), fmt.Sprintf("%+q", text)) {
					t.Errorf("%s with %s %+q: got %v", g.name, name, text, err)
				}
			}
		}
	}
	if after := f.state(true); after != before || fields < 9 {
		t.Errorf("tried %d fields, and got from %s to %s", fields, before, after)
	}
	_, err := f.api.Mint(t.Context(), &joulev1.MintRequest{Key: "visible", AmountNj: 1, Ref: "Beschluß № 7 決定"})
	f.ok(err)
}
