package failover_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/settlement/leader/failover"
	"github.com/joulecloud/joule/settlement/ledger"
)

// The ledger has the first member as the holder under epoch 1. The hosts remember more.
func TestM16_SlotsGoToThoseWhoRunThem(t *testing.T) {
	const dead = ^uint32(0)
	type state struct{ epoch, givenUp uint32 }
	for name, tt := range map[string]struct {
		members [3]state
		want    int // who runs in the end, alone
		within  time.Duration
	}{
		"nothing has moved":             {[3]state{{1, 0}}, 0, time.Second},
		"the holder handed over":        {[3]state{{0, 1}, {0, 2}, {3, 0}}, 2, 4 * time.Second},
		"the holder has it again":       {[3]state{{3, 1}, {0, 2}}, 0, 4 * time.Second},
		"the holder died":               {[3]state{{dead, 0}, {}, {2, 0}}, 2, 17 * time.Second},
		"two claim a lost epoch":        {[3]state{{0, 1}, {3, 0}, {2, 0}}, 1, 4 * time.Second},
		"a liar beside a living holder": {[3]state{{1, 0}, {7, 0}}, 0, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1, 1, 3)
				defer w.close()
				w.setWAN(wan{roundTrip: 2 * time.Millisecond})
				for i, h := range w.hosts {
					h.terms.Join(standby.Member{Lease: h.lease, Epoch: tt.members[i].epoch, GivenUp: tt.members[i].givenUp, Ready: true}, 0)
					h.silent.set(time.Now().Add(time.Duration(i) * time.Second / 2)) // they connect one after the other
					if tt.members[i].epoch == dead {
						h.silent.set(time.Now().Add(time.Hour))
					}
				}
				if _, err := w.servers[0].Submit(t.Context(), ledger.Envelope{Key: "recovery", Command: &ledger.StartRecovery{Server: "s1"}}); err != nil {
					t.Fatal(err)
				}
				time.AfterFunc(tt.within, func() {
					if _, ok := w.hosts[tt.want].within(); !ok {
						t.Errorf("h%d doesn't run after %s", tt.want, tt.within)
					}
				})
				w.run(35*time.Second, false)
				if moved := w.moved(); len(moved) > 1 {
					t.Errorf("the slot went to leases %v", moved)
				}
				for i, h := range w.hosts {
					h.mu.Lock()
					epoch := h.terms.State(h.lease).Epoch
					h.mu.Unlock()
					if epoch != dead && (epoch != 0) != (i == tt.want) {
						t.Errorf("h%d ends with epoch %d, and h%d is to run alone", i, epoch, tt.want)
					}
				}
			})
		})
	}
}

func TestADrillWaitsForALeaderThatHasJustSeenARecovery(t *testing.T) {
	for slot, want := range map[uint16]error{1: nil, 2: failover.ErrNoSlot} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, 1, 3)
			defer w.close()
			w.setWAN(wan{roundTrip: 2 * time.Millisecond})
			leader := w.servers[0]
			if _, err := leader.Submit(t.Context(), ledger.Envelope{Key: "recovery", Command: &ledger.StartRecovery{Server: "s1"}}); err != nil {
				t.Fatal(err)
			}
			leader.stop()
			leader.start()
			outcome := make(chan error, 1)
			time.AfterFunc(time.Second, func() {
				_, err := leader.controller.Load().Request(t.Context(), 1, slot, 0, ledger.MoveDrill)
				outcome <- err
			})
			w.run(15*time.Second, false)
			if err := <-outcome; !errors.Is(err, want) {
				t.Errorf("a drill of slot %d: got %v, want %v", slot, err, want)
			}
		})
	}
}
