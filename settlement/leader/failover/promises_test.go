package failover_test

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// number is a setting from outside, as of make sim-failover.
func number(name string, otherwise uint64) uint64 {
	n, _ := strconv.ParseUint(os.Getenv(name), 10, 64)
	return cmp.Or(n, otherwise)
}

// S1, T1: whatever breaks, two members never run one slot; and with a standby left, the slot
// is hardly ever without one.
func TestS1_T1_OneHolderWhateverBreaks(t *testing.T) {
	from := testseed.Get(t, "SIM_SEED")
	pools := int(number("SIM_HOSTS", 18)) / 3
	length := time.Duration(number("SIM_MINUTES", 3)) * time.Minute
	seeds := number("SIM_SEEDS", 6)
	if testing.Short() {
		seeds = 1
	}
	for seed := from; seed < from+seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed, pools, 3)
				defer w.close()
				held, looks := w.run(length, true)
				t.Logf("slots were run in %.2f %% of %d looks", 100*float64(held)/float64(looks), looks)
				if held*10 < looks*8 {
					t.Errorf("slots were run in %d of %d looks only", held, looks)
				}
			})
		})
	}
}

// moved are the leases that slots were given to.
func (w *world) moved() (to []ledger.LeaseID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range w.log {
		if a, ok := e.env.Command.(*ledger.ActivateSlot); ok {
			to = append(to, a.Lease)
		}
	}
	return to
}

// T3: what is the observers' own fault moves no slot to another host. (A holder may have to
// be given its own again.)
func TestT3_ObserversFaultsMoveNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("minutes under the race detector, for which TestS1 is enough")
	}
	for name, fault := range map[string]func(w *world){
		"a server is cut off from the hosts": func(w *world) {
			for i := range w.hosts {
				w.cutFor(20*time.Second, true, true, i, 0)
			}
		},
		"the leader is paused": func(w *world) {
			for _, long := range []time.Duration{100 * time.Millisecond, time.Second, 30 * time.Second} {
				w.servers[0].paused.set(time.Now().Add(long))
				time.Sleep(long + 5*time.Second)
			}
		},
		"the leader is killed, and others lead in turn": func(w *world) {
			for i := range 9 {
				old := w.servers[i%3]
				old.stop()
				time.Sleep(time.Duration(i) * 300 * time.Millisecond)
				w.mu.Lock()
				w.leader = (i + 1) % 3
				w.mu.Unlock()
				time.Sleep(2 * time.Second)
				old.start()
			}
		},
		"all servers are restarted": func(w *world) {
			for _, s := range w.servers {
				s.stop()
			}
			time.Sleep(10 * time.Second)
			for _, s := range w.servers {
				s.start()
			}
		},
		"40 % of the hosts are gone for a while": func(w *world) {
			for i, h := range w.hosts {
				if i%5 < 2 { // some with their standbys, others without
					h.silent.set(time.Now().Add(20 * time.Second))
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1, 10, 3)
				defer w.close()
				time.AfterFunc(10*time.Second, func() { fault(w) })
				w.run(90*time.Second, false)
				for _, to := range w.moved() {
					if (to-1)%3 != 0 {
						t.Errorf("lease %d, a standby, was given a slot", to)
					}
				}
				for i := 0; i < len(w.hosts); i += 3 {
					if _, ok := w.hosts[i].within(); !ok {
						t.Errorf("h%d doesn't run its slot any more", i)
					}
				}
			})
		})
	}
}

// A host that falls silent is made up for within a second, and so are many of them after a
// while; each slot moves once.
func TestSilentHostsAreReplaced(t *testing.T) {
	if testing.Short() {
		t.Skip("minutes under the race detector, for which TestS1 is enough")
	}
	var gaps []time.Duration
	const rounds = 6 // of few gaps the usual one would be a matter of luck
	for seed := range uint64(rounds) {
		gaps = append(gaps, replaceSilentHosts(t, 1+seed)...)
	}
	sum := time.Duration(0)
	for _, gap := range gaps {
		sum += gap
	}
	t.Logf("without a holder for %v", gaps)
	if len(gaps) != 5*rounds || sum > 600*time.Millisecond*time.Duration(len(gaps)) || slices.Max(gaps) > 900*time.Millisecond {
		t.Errorf("slots were without a holder for %v, want 600 ms on average at most, and 900 ms ever", gaps)
	}
}

// replaceSilentHosts returns how long each slot was without a holder whose host fell silent
// by itself.
func replaceSilentHosts(t *testing.T, seed uint64) (gaps []time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed, 10, 3)
		defer w.close()
		// Until then the servers may have granted long terms before their start.
		time.AfterFunc(witness.TermMax+time.Second, func() {
			for i := 0; i < 15; i += 3 { // one after the other, for good
				w.hosts[i].silent.set(time.Now().Add(time.Hour))
				died := time.Now()
				for range 200 {
					time.Sleep(10 * time.Millisecond)
					if _, one := w.hosts[i+1].within(); one {
						break
					}
					if _, two := w.hosts[i+2].within(); two {
						break
					}
				}
				gaps = append(gaps, time.Since(died))
				time.Sleep(time.Second)
			}
			for i := 15; i < 30; i += 3 { // and the others in one moment
				w.hosts[i].silent.set(time.Now().Add(time.Hour))
			}
		})
		w.run(2*time.Minute, false)
		// The first holder of each slot, every third lease, may have been given its own again.
		to := slices.DeleteFunc(w.moved(), func(l ledger.LeaseID) bool { return l%3 == 1 })
		if len(to) != 10 {
			t.Errorf("slots were given to leases %v, want each of 10 moved once", to)
		}
	})
	return gaps
}
