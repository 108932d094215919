package failover_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
	"github.com/joulecloud/joule/tools/longtest"
)

// wan is a network of long lines. world.mu guards it.
type wan struct {
	roundTrip    time.Duration // between hosts and servers
	loss         float64
	serversApart time.Duration
	arrives      map[[2]int]time.Time // the last message on each line, by the keys of world.cut
}

func (w *world) setWAN(n wan) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.wan = n
	w.wan.arrives = map[[2]int]time.Time{}
}

func (w *world) serversApart() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.wan.serversApart
}

// delayOn returns how long a message takes. On a long line messages stay in order, as with TCP,
// and a lost one is sent again when the next one has been acknowledged.
func (w *world) delayOn(from, to int) time.Duration {
	dice := w.dice(from, to)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.wan.roundTrip == 0 {
		return lanDelay(dice)
	}
	delay := w.wan.roundTrip / 2
	for dice.Float64() < w.wan.loss {
		delay += 100*time.Millisecond + w.wan.roundTrip*5/4
	}
	line := [2]int{from, to}
	delay = max(delay, time.Until(w.wan.arrives[line])+grain)
	w.wan.arrives[line] = time.Now().Add(delay)
	return delay
}

func (w *world) suspensions() (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range w.log {
		if _, ok := e.env.Command.(*ledger.SuspendSlot); ok {
			n++
		}
	}
	return n
}

// failOver silences the first host, and returns how long it takes until one of its standbys runs.
func (w *world) failOver() (gap time.Duration, to *host) {
	w.hosts[0].silent.set(time.Now().Add(time.Hour))
	for gap < time.Minute {
		time.Sleep(10 * time.Millisecond)
		gap += 10 * time.Millisecond
		for _, h := range w.hosts[1:w.members] {
			if _, ok := h.within(); ok {
				return gap, h
			}
		}
	}
	return gap, nil
}

// The times are virtual, and allow for a lost message during the failover.
func TestLongLines(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		wan
		failoverMax time.Duration
	}{
		"150 ms, 1 % loss":     {wan{roundTrip: 150 * ms, loss: 0.01}, 1900 * ms},
		"400 ms":               {wan{roundTrip: 400 * ms}, 2900 * ms},
		"servers 300 ms apart": {wan{roundTrip: 2 * ms, serversApart: 300 * ms}, 2400 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1, 2, 3)
				defer w.close()
				w.setWAN(tt.wan)
				quiet := time.Duration(longtest.Size(2, 30)) * time.Minute
				time.AfterFunc(quiet, func() {
					if n := w.suspensions(); n > 0 {
						t.Errorf("%d suspensions in %s without a fault", n, quiet)
					}
					if gap, _ := w.failOver(); gap > tt.failoverMax {
						t.Errorf("the failover took %s, want at most %s", gap, tt.failoverMax)
					}
				})
				w.run(quiet+tt.failoverMax+time.Second, false)
			})
		})
	}
}

// What the other servers said in an earlier silence doesn't count in the next one.
func TestT3_TheLeaderAloneSuspendsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1, 3)
		defer w.close()
		w.setWAN(wan{roundTrip: 2 * time.Millisecond})
		for i := range 5 {
			time.AfterFunc(witness.TermMax+time.Duration(2*i)*time.Second, func() { w.cutFor(time.Second, true, true, 0, 0) })
		}
		w.run(2*witness.TermMax+time.Second, false)
		if n := w.suspensions(); n > 0 {
			t.Errorf("%d suspensions of a holder that two of three servers always heard", n)
		}
	})
}

// A supplier may pretend to have a slow line, to keep slots through its outages. Its standby is
// passed over, and its holder loses the slot after the longest term, whatever it asks for.
func TestPretendedSlowLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1, 3)
		defer w.close()
		w.setWAN(wan{roundTrip: 2 * time.Millisecond})
		w.hosts[0].asks, w.hosts[1].asks = witness.TermMax, time.Hour
		time.AfterFunc(witness.TermMax+time.Second, func() {
			if h, _ := w.servers[0].witness.Load().LastReport(2); h.Term != witness.TermMax || h.LongSince.IsZero() {
				t.Errorf("a host that asks for an hour has a term of %s, long since %s", h.Term, h.LongSince)
			}
			if gap, to := w.failOver(); gap > witness.TermMax+time.Second || to != w.hosts[2] {
				t.Errorf("after %s the slot went to %+v, want the honest standby within a second of the longest term", gap, to)
			}
		})
		w.run(3*witness.TermMax, false)
	})
}
