package measure

import (
	"strings"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// A move is explained only by a fault of its own holder at its own time.
func TestOtherMoves(t *testing.T) {
	a, b := &joulev1.Lease{Id: 1, Host: "h1", AllocId: "a"}, &joulev1.Lease{Id: 2, Host: "h2", AllocId: "b"}
	const silent = "host silent, fault: supplier"
	got := otherMoves(map[int][]tenure{1: {{lease: a, epoch: 1}, {lease: b, epoch: 2, from: 80, why: "starting, fault: none"},
		{lease: a, epoch: 3, from: 5500, why: silent}, {lease: b, epoch: 4, from: 5900, why: silent}}},
		[]fault{{"b", "h2: cut off", time.UnixMilli(5000), time.UnixMilli(6000)}}, []*joulev1.SlotMove{{Epoch: 4, LastBeatUs: 5_600_000}})
	want := "slot 1 from L1 on h1 to L2 on h2: " + silent + "; 900 ms after fault 1 (h2: cut off); its holder had had it for 400 ms; the leader's steps in ms: last beat -300"
	if len(got) != 2 || got[0].Wrong || !got[1].Wrong || !strings.HasSuffix(got[1].String(), want) {
		t.Errorf("got %v", got)
	}
}
