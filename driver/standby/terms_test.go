package standby

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/wire"
)

const ms = 1_000_000

// rig has one member, lease 7, and three servers.
type rig struct {
	*Terms
	t      *testing.T
	number uint64
}

func newRig(t *testing.T, epoch uint32) *rig {
	r := &rig{Terms: New(), t: t}
	r.Join(Member{Lease: 7, Epoch: epoch}, 0)
	return r
}

// beat sends a heartbeat at a moment to a server, each of which has its session.
func (r *rig) beat(session uint64, at int64) uint64 {
	r.number++
	r.Send(Beat{Session: session, Number: r.number, At: at, Term: 500 * ms})
	return r.number
}

func ack(session, number uint64, epoch uint32) Ack {
	return Ack{Session: session, Number: number, Server: string(rune('a' + session)), List: 1, Servers: 3,
		Places: []Place{{Lease: 7, Epoch: epoch, Renewed: epoch != 0}}}
}

func (r *rig) wantUntil(want int64) {
	r.t.Helper()
	if got := r.State(7).Until; got != want {
		r.t.Errorf("the term ends at %d ms, want %d ms", got/ms, want/ms)
	}
}

func TestTermHoldsByAMajorityFromSending(t *testing.T) {
	r := newRig(t, 3)
	first, second, third := r.beat(1, 100*ms), r.beat(2, 130*ms), r.beat(3, 160*ms)
	if got := r.ApplyAck(ack(1, first, 3), 400*ms); len(got) != 0 {
		t.Errorf("one of three servers changed %v", got)
	}
	r.wantUntil(0)
	if got := r.ApplyAck(ack(2, second, 3), 590*ms); !slices.Equal(got, []wire.LeaseID{7}) {
		t.Errorf("a majority changed %v, want the member", got)
	}
	r.wantUntil(600 * ms) // the earlier of the two, from when it was sent
	if got := r.ApplyAck(ack(3, third, 3), 595*ms); len(got) != 0 {
		t.Errorf("a term that goes on changed %v", got)
	}
	r.wantUntil(630 * ms)
}

func TestAcknowledgementsThatDontCount(t *testing.T) {
	for name, change := range map[string]func(r *rig, a *Ack){
		"of another heartbeat":        func(_ *rig, a *Ack) { a.Number += 100 },
		"of another session":          func(_ *rig, a *Ack) { a.Session = 9 },
		"of a session that has ended": func(r *rig, a *Ack) { r.End(a.Session) },
		"by a server without a say":   func(_ *rig, a *Ack) { a.Servers = 0 },
		"not renewed":                 func(_ *rig, a *Ack) { a.Places[0].Renewed = false },
		"of another epoch":            func(_ *rig, a *Ack) { a.Places[0].Epoch = 2 },
		"by the same server again":    func(_ *rig, a *Ack) { a.Server = "b" },
		"by another list":             func(_ *rig, a *Ack) { a.List = 2 },
		"repeated":                    func(r *rig, a *Ack) { a.Session, a.Number, a.Server = 1, 1, "c" },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, 3)
			r.ApplyAck(ack(1, r.beat(1, 0), 3), 10*ms)
			a := ack(2, r.beat(2, 0), 3)
			change(r, &a)
			r.ApplyAck(a, 10*ms)
			r.wantUntil(0)
		})
	}
}

// A heartbeat that claimed the epoch before, or none, renews nothing of this one, whatever
// the server has made of it.
func TestAcknowledgementCountsForWhatWasClaimed(t *testing.T) {
	for _, claimed := range []uint32{0, 3} {
		for _, said := range []uint32{3, 5} {
			r := newRig(t, claimed)
			before := []uint64{r.beat(1, 0), r.beat(2, 0)}
			if got := r.ApplyPlaces([]Place{{Lease: 7, Epoch: 5}}); !slices.Equal(got, []wire.LeaseID{7}) {
				t.Fatalf("the place changed %v, want the member", got)
			}
			for i, n := range before {
				r.ApplyAck(ack(uint64(i+1), n, said), 10*ms)
			}
			r.wantUntil(0)
			for s := range uint64(2) {
				r.ApplyAck(ack(s+1, r.beat(s+1, 20*ms), 5), 30*ms)
			}
			r.wantUntil(520 * ms)
		}
	}
}

// While servers change there are two lists: the term goes as far as either's majority.
func TestLatestListCounts(t *testing.T) {
	r := newRig(t, 3)
	for s := range uint64(2) {
		r.ApplyAck(ack(s+1, r.beat(s+1, 0), 3), 10*ms)
	}
	for s := range uint64(3) {
		a := ack(s+1, r.beat(s+1, 100*ms), 3)
		a.List, a.Servers = 2, 4
		r.ApplyAck(a, 110*ms)
		if s < 2 {
			r.wantUntil(500 * ms) // two of four are no majority
		}
	}
	r.wantUntil(600 * ms)
}

func TestPlaces(t *testing.T) {
	const now = 1000 * ms
	for name, tc := range map[string]struct {
		m     Member
		place Place
		ack   bool  // of a heartbeat that claims its epoch; else out of turn
		term  int64 // that it has
		want  State // but for Lease
	}{
		"a standby gets a slot":                   {Member{}, Place{Epoch: 5}, false, 0, State{Member: Member{Epoch: 5}}},
		"again under a later epoch":               {Member{Epoch: 3}, Place{Epoch: 5}, true, 1200 * ms, State{Member: Member{Epoch: 5}, MayRun: 1200 * ms}},
		"a server is behind":                      {Member{Epoch: 5}, Place{Epoch: 3, GiveUp: true}, true, 0, State{Member: Member{Epoch: 5}}},
		"what it gave up isn't taken again":       {Member{GivenUp: 5}, Place{Epoch: 5}, true, 0, State{Member: Member{GivenUp: 5}}},
		"but a later epoch is":                    {Member{GivenUp: 5}, Place{Epoch: 6}, true, 0, State{Member: Member{Epoch: 6, GivenUp: 5}}},
		"it is to give its slot up":               {Member{Epoch: 5}, Place{Epoch: 5, GiveUp: true}, false, 0, State{Member: Member{Epoch: 5}, Quit: 5, Directives: Directives{Asked: 5}}},
		"and one that it hasn't claimed":          {Member{Epoch: 3}, Place{Epoch: 5, GiveUp: true}, false, 0, State{Member: Member{Epoch: 3}, Quit: 5, Directives: Directives{Asked: 5}}},
		"one that drains first keeps its term":    {Member{Epoch: 5, DrainsFirst: true}, Place{Epoch: 5, GiveUp: true}, false, 0, State{Member: Member{Epoch: 5, DrainsFirst: true}, Directives: Directives{Asked: 5}}},
		"unwanted says nothing of slots":          {Member{GivenUp: 5, Leaving: true}, Place{Unwanted: true}, false, 0, State{Member: Member{GivenUp: 5, Leaving: true}, Directives: Directives{Unwanted: true}}},
		"another had the slot":                    {Member{Epoch: 5}, Place{Taken: true}, true, 900 * ms, State{Member: Member{Epoch: 5}, MayRun: 900 * ms, Quit: 5}},
		"which no heartbeat asked about":          {Member{Epoch: 5}, Place{Taken: true}, false, 900 * ms, State{Member: Member{Epoch: 5}, MayRun: 900 * ms}},
		"nobody holds the slot":                   {Member{Epoch: 5}, Place{}, true, 0, State{Member: Member{Epoch: 5}}},
		"one that leaves gets none":               {Member{Leaving: true}, Place{Epoch: 5}, false, 0, State{Member: Member{Leaving: true}}},
		"one that leaves is alone":                {Member{Epoch: 5, Leaving: true}, Place{Epoch: 5, Alone: true}, true, 0, State{Member: Member{Epoch: 5, Leaving: true}, Free: true}},
		"another has the slot of one that leaves": {Member{GivenUp: 5, Leaving: true}, Place{}, true, 0, State{Member: Member{GivenUp: 5, Leaving: true}, Free: true}},
		"and not yet":                             {Member{GivenUp: 5, Leaving: true}, Place{Epoch: 5}, true, 0, State{Member: Member{GivenUp: 5, Leaving: true}}},
		"one that stays needn't know of that":     {Member{Epoch: 5}, Place{Epoch: 5, Alone: true}, true, 0, State{Member: Member{Epoch: 5}}},
	} {
		t.Run(name, func(t *testing.T) {
			terms := New()
			tc.m.Lease, tc.place.Lease, tc.want.Lease = 7, 7, 7
			terms.Join(tc.m, tc.term)
			before := terms.State(7)
			var changed []wire.LeaseID
			if tc.ack {
				terms.Send(Beat{Session: 1, Number: 1, At: now, Term: 500 * ms})
				changed = terms.ApplyAck(Ack{Session: 1, Number: 1, Server: "a", List: 1, Servers: 3, Places: []Place{tc.place}}, now)
			} else {
				changed = terms.ApplyPlaces([]Place{tc.place})
			}
			if diff := cmp.Diff(tc.want, terms.State(7)); diff != "" {
				t.Errorf("state (-want +got):\n%s", diff)
			}
			if told := len(changed) > 0; told != (terms.State(7) != before) {
				t.Errorf("told of a change: %v", told)
			}
			if again := terms.ApplyPlaces([]Place{tc.place}); len(again) > 0 {
				t.Errorf("the same place again changed %v", again)
			}
		})
	}
}

// Whoever says that the slot was taken, while a majority lets the member run, is wrong.
func TestTakenWithinTheTermIsNotBelieved(t *testing.T) {
	r := newRig(t, 3)
	for s := range uint64(2) {
		r.ApplyAck(ack(s+1, r.beat(s+1, 0), 3), 10*ms)
	}
	for at, want := range map[int64]uint32{400 * ms: 0, 500 * ms: 3} {
		r.Terms.members[7].quit = 0
		a := ack(3, r.beat(3, 20*ms), 0)
		a.Places[0].Taken = true
		r.ApplyAck(a, at)
		if got := r.State(7).Quit; got != want {
			t.Errorf("at %d ms: to give up epoch %d, want %d", at/ms, got, want)
		}
	}
}

func TestGivenUpForGood(t *testing.T) {
	r := newRig(t, 3)
	for s := range uint64(2) {
		r.ApplyAck(ack(s+1, r.beat(s+1, 0), 3), 10*ms)
	}
	r.ApplyPlaces([]Place{{Lease: 7, Epoch: 3, GiveUp: true}})
	r.GaveUp(7, 3)
	want := []Member{{Lease: 7, GivenUp: 3}}
	if got := r.Send(Beat{Session: 1, Number: 99, At: 20 * ms}); !slices.Equal(got, want) {
		t.Errorf("heartbeats say %+v, want %+v", got, want)
	}
	if st := r.State(7); st.MayRun != 0 || st.Quit != 0 {
		t.Errorf("got %+v, want no term and nothing to do", st)
	}
	// An epoch that it was given meanwhile is another matter.
	r.ApplyPlaces([]Place{{Lease: 7, Epoch: 8}})
	r.GaveUp(7, 4)
	if st := r.State(7); st.Epoch != 8 {
		t.Errorf("got %+v, want epoch 8 claimed", st)
	}
}

func TestTermFollowsTheHostsOwnPace(t *testing.T) {
	pace := func(gaps func(i int) int64) int64 {
		terms := New()
		terms.Join(Member{Lease: 1}, 0)
		at := int64(1)
		for i := range 5000 {
			at += gaps(i)
			terms.Send(Beat{Session: 1, Number: uint64(i), At: at})
		}
		return terms.Term()
	}
	rarely := func(every int, gap int64) func(int) int64 {
		return func(i int) int64 {
			if i%every == every-1 {
				return gap
			}
			return 100 * ms
		}
	}
	for _, tc := range []struct {
		name string
		gaps func(int) int64
		want int64
	}{
		{"even", rarely(1, 100*ms), TermMin},
		{"busy now and then", rarely(500, 200*ms), 800 * ms},
		{"once in hours", rarely(4000, 9000*ms), TermMin},
		{"always busy", rarely(1, 5000*ms), TermMax},
	} {
		if got := pace(tc.gaps); got != tc.want {
			t.Errorf("%s: got a term of %d ms, want %d ms", tc.name, got/ms, tc.want/ms)
		}
	}
	terms := New()
	for i := range 10 { // without members the heartbeats are far between
		terms.Send(Beat{Session: 1, Number: uint64(i), At: int64(i) * 1000 * ms})
	}
	terms.Join(Member{Lease: 1}, 0)
	terms.Send(Beat{Session: 1, Number: 11, At: 10_000 * ms})
	if got := terms.Term(); got != TermMin {
		t.Errorf("after a time without members: got a term of %d ms, want %d ms", got/ms, TermMin/ms)
	}
	at := 10_000 * ms
	for session := range uint64(10) { // it is cut off again and again
		for i := range uint64(10) {
			at += 100 * ms
			terms.Send(Beat{Session: 2 + session, Number: i, At: int64(at), Term: TermMin})
		}
		terms.End(1 + session)
		terms.End(2 + session)
		at += 3000 * ms
	}
	if got := terms.Term(); got != TermMin {
		t.Errorf("after times without servers: got a term of %d ms, want %d ms", got/ms, TermMin/ms)
	}
}

// Whatever is sent, lost, repeated and late, the term is what a plain look at all that
// ever happened says.
func TestTermIsWhatTheWholeStorySays(t *testing.T) {
	type grant struct {
		epoch   uint32
		server  string
		list    uint64
		servers uint32
		until   int64
	}
	type beat struct {
		Beat
		epoch uint32
	}
	rapid.Check(t, func(t *rapid.T) {
		terms := New()
		terms.Join(Member{Lease: 7, Epoch: 1}, 0)
		epoch, now := uint32(1), int64(1)
		flying, grants := map[uint64][]beat{}, []grant{}
		number := uint64(0)
		sizes := map[uint64]uint32{1: 3, 2: 4, 3: 5}
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			now += rapid.Int64Range(0, 200).Draw(t, "time") * ms
			session := rapid.Uint64Range(1, 5).Draw(t, "session")
			switch rapid.SampledFrom([]string{"send", "send", "ack", "ack", "ack", "epoch", "cut"}).Draw(t, "op") {
			case "send":
				number++
				b := Beat{Session: session, Number: number, At: now, Term: rapid.SampledFrom([]int64{500 * ms, 10_000 * ms}).Draw(t, "term")}
				terms.Send(b)
				flying[session] = append(flying[session], beat{b, epoch})
			case "ack":
				if len(flying[session]) == 0 {
					continue
				}
				i := rapid.IntRange(0, len(flying[session])-1).Draw(t, "which")
				b := flying[session][i]
				flying[session] = flying[session][i+1:]
				list := rapid.Uint64Range(1, 3).Draw(t, "list")
				knows := rapid.Uint32Range(1, epoch).Draw(t, "knows")
				a := Ack{Session: session, Number: b.Number, Server: string(rune('a' + session)), List: list, Servers: sizes[list],
					Places: []Place{{Lease: 7, Epoch: knows, Renewed: knows == b.epoch}}}
				terms.ApplyAck(a, now)
				if b.At+b.Term > now && knows == b.epoch {
					grants = append(grants, grant{b.epoch, a.Server, list, a.Servers, b.At + b.Term})
				}
			case "epoch":
				epoch++
				terms.ApplyPlaces([]Place{{Lease: 7, Epoch: epoch}})
			case "cut":
				terms.End(session)
				flying[session] = nil
			}
			held := false
			for list, size := range sizes {
				by := map[string]bool{}
				for _, g := range grants {
					if g.epoch == epoch && g.list == list && g.until > now {
						by[g.server] = true
					}
				}
				held = held || 2*len(by) > int(size)
			}
			if st := terms.State(7); (st.Until > now) != held || st.Epoch != epoch {
				t.Fatalf("at %d ms: got %+v, want epoch %d, within its term %v", now/ms, st, epoch, held)
			}
		}
	})
}
