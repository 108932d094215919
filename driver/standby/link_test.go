package standby

import (
	"testing"
	"time"
)

// line is a session to one server, as a test wants it.
type line struct {
	roundTrip  time.Duration
	stallEvery int           // every so many heartbeats, one is late; 0: none is
	stall      time.Duration // by so much
}

// termOver returns the term that a host asks for after two minutes of heartbeats over some lines.
func termOver(servers uint32, lines ...line) time.Duration {
	terms := New()
	terms.Join(Member{Lease: 1}, 0)
	for n := 1; n <= 1200; n++ {
		at := int64(n) * beatInterval
		for i, l := range lines {
			session := uint64(i + 1)
			terms.Send(Beat{Session: session, Number: uint64(n), At: at, Term: LocalTerm(terms.Term())})
			delay := l.roundTrip
			if l.stallEvery > 0 && n%l.stallEvery == 0 {
				delay += l.stall
			}
			terms.ApplyAck(Ack{Session: session, Number: uint64(n), Servers: servers}, at+int64(delay))
		}
	}
	return time.Duration(terms.Term()).Truncate(time.Millisecond)
}

func TestTermFollowsTheLink(t *testing.T) {
	const ms = time.Millisecond
	lan, far := line{roundTrip: ms}, line{roundTrip: 150 * ms}
	for _, tt := range []struct {
		name      string
		got, want time.Duration
	}{
		{"a LAN", termOver(3, lan, lan, lan), 500 * ms},
		{"a region", termOver(1, line{roundTrip: 40 * ms}), 500 * ms},
		{"outages on a LAN", termOver(1, line{ms, 100, 5000 * ms}), 500 * ms},
		{"150 ms", termOver(3, far, far, far), 916 * ms},
		{"150 ms with 1 % loss", termOver(1, line{150 * ms, 50, 290 * ms}), 916 * ms},
		{"150 ms with 3 % loss", termOver(1, line{150 * ms, 17, 290 * ms}), 1236 * ms},
		{"150 ms with 5 % loss", termOver(1, line{150 * ms, 10, 290 * ms}), 1555 * ms},
		{"one far server of three", termOver(3, lan, far, lan), 500 * ms},
		{"two far servers of three", termOver(3, far, lan, far), 916 * ms},
		{"a near server is down", termOver(3, lan, far), 916 * ms},
		{"a round trip above the first term", termOver(1, line{roundTrip: 600 * ms}), 2666 * ms},
		{"no link gets more than the longest term", termOver(1, line{roundTrip: 5000 * ms}), TermMax},
	} {
		if tt.got != tt.want {
			t.Errorf("%s: got a term of %s, want %s", tt.name, tt.got, tt.want)
		}
	}
}

// The first acknowledgement comes after its term has expired and later heartbeats have left. It
// still tells the round trip, or such a host would never get a term.
func TestLateAcknowledgementTellsTheRoundTrip(t *testing.T) {
	terms := New()
	terms.Join(Member{Lease: 1, Epoch: 1}, 0)
	for n := range uint64(7) {
		terms.Send(Beat{Session: 1, Number: n + 1, At: int64(n+1) * beatInterval, Term: LocalTerm(terms.Term())})
	}
	terms.ApplyAck(Ack{Session: 1, Number: 1, Servers: 1, Places: []Place{{Lease: 1, Epoch: 1, Renewed: true}}}, 7*beatInterval)
	if got := terms.State(1).Until; got != 0 {
		t.Errorf("an expired heartbeat gave a term until %d", got)
	}
	if got := time.Duration(terms.Term()); got < 2*time.Second {
		t.Errorf("got a term of %s after a round trip of 600ms", got)
	}
	terms.End(1)
	if got := terms.Term(); got != TermMin {
		t.Errorf("got a term of %d after the session's end, want %d", got, TermMin)
	}
}
