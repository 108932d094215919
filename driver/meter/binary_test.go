package meter

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"
)

// The generator fills every field, also one that is new and not encoded yet.
func TestBinaryFormIsTheWholeState(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := rapid.Make[Meter]().Draw(t, "meter")
		b, err := m.AppendBinary([]byte("before"))
		if err != nil {
			t.Fatal(err)
		}
		b = b[len("before"):]
		got := Meter{Epoch: 7, Devices: []Device{{UUID: "old"}}}
		if err := got.UnmarshalBinary(b); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(m, got, cmpopts.EquateEmpty()); diff != "" {
			t.Fatalf("decoded (-want +got):\n%s", diff)
		}
		cut := rapid.IntRange(0, len(b)-1).Draw(t, "cut")
		if err := got.UnmarshalBinary(b[:cut]); err == nil {
			t.Fatalf("%d of %d bytes were taken for a meter", cut, len(b))
		}
	})
}

func FuzzUnmarshalBinary(f *testing.F) {
	b, _ := New(Held{GPUs: 1}).AppendBinary(nil)
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		var m Meter
		if m.UnmarshalBinary(b) != nil {
			return
		}
		// A uvarint may be written longer than it need be; the meter is the same.
		again, _ := m.AppendBinary(nil)
		var second Meter
		if err := second.UnmarshalBinary(again); err != nil || !cmp.Equal(m, second) {
			t.Errorf("got %+v then %+v, %v", m, second, err)
		}
	})
}
