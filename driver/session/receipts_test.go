package session

import (
	"fmt"
	"slices"
	"testing"

	"github.com/joulecloud/joule/settlement/wire"
)

// Each final record is sent alone and after its lease's earlier records, and newer records don't starve it.
func TestFinalRecordsGoAlone(t *testing.T) {
	pending := []wire.Record{{Lease: 1, Seq: 1}, {Lease: 2, Seq: 1, Final: true}, {Lease: 1, Seq: 2, Final: true}, {Lease: 3, Seq: 1}}
	var got []string
	for seq := uint64(2); seq < 6; seq++ {
		batch, text := slices.Clone(nextBatch(pending)), ""
		for _, r := range batch {
			text += fmt.Sprintf("L%d/%d ", r.Lease, r.Seq)
		}
		got = append(got, text)
		pending = slices.DeleteFunc(pending, func(r wire.Record) bool { return slices.Contains(batch, r) })
		pending = append(pending, wire.Record{Lease: 3, Seq: seq})
	}
	if want := []string{"L1/1 L3/1 ", "L2/1 ", "L1/2 ", "L3/2 L3/3 L3/4 "}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
