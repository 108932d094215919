package growth

import "testing"

// What a read does follows from its answer, not from how long the history is: counts,
// since times would depend on the machine. It runs alone, for others' allocations would
// count too.
func TestWorkDoesNotGrow(t *testing.T) {
	r, err := Run(t.Context(), Config{Dir: t.TempDir(), Leases: 300, Segment: 15_000})
	if err != nil {
		t.Fatal(err)
	}
	if r.Files[2] < 50*r.Files[0] {
		t.Fatalf("got %v files, want far more of the longest history", r.Files)
	}
	for _, g := range r.Reads {
		short, long := g.Costs[0], g.Costs[2]
		t.Logf("%s: %d lines, %+v, %+v", g.Command, g.Lines, short, long)
		if g.Lines == 0 {
			t.Errorf("%s: the answer is empty", g.Command)
		}
		if long.Opened > 2*short.Opened+60 || long.Read > 2*short.Read+150 {
			t.Errorf("%s: %d files are opened and read %d times, of a history 100 times as long %d and %d times", g.Command, short.Opened, short.Read, long.Opened, long.Read)
		}
		if long.Allocs > 3*short.Allocs+1000 {
			t.Errorf("%s: %d allocations, with a history 100 times as long %d", g.Command, short.Allocs, long.Allocs)
		}
	}
}
