package reliability

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/services"
)

// twoOnOneHost returns a service whose standby and holder are on the world's host.
func (w *world) twoOnOneHost() *services.Service {
	s := &services.Service{Pool: 1, Members: []ledger.LeaseID{2, 1}, States: []services.MemberState{services.Ready, services.Ready}}
	member := func(alloc string) ledger.Command {
		return &ledger.OpenLease{Host: "h", Namespace: "test", Job: "j", Group: "g", Task: "t", Alloc: alloc, Invocation: "i", Resources: ledger.Resources{MilliCores: 1000}, Slots: 1}
	}
	for i, cmd := range []ledger.Command{&ledger.SetRate{NUSDPerJoule: 1e9}, &ledger.Mint{Amount: 1e12, Ref: "m"},
		&ledger.Deposit{Customer: nomad.TestCustomer, Currency: ledger.USD, Amount: 1e11, Ref: "d"},
		&ledger.SetOffer{Host: "h", Prices: ledger.Prices{Base: 1e8}}, member("holder"), member("standby")} {
		if err := w.j.submit(w.Context(), fmt.Sprint("service", i), cmd); err != nil {
			w.Fatal(err)
		}
	}
	return s
}

func TestAServiceOnOneHostLosesItsStandbyEverMoreRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		s := w.twoOnOneHost()
		var mu sync.Mutex
		var moves []time.Duration
		began, hasRoom, listed := time.Now(), false, []*services.Service{s}
		r := &Respreader{Ledger: w, Log: slog.New(slog.DiscardHandler),
			Services: func() []*services.Service {
				mu.Lock()
				defer mu.Unlock()
				return listed
			},
			Move: func(_ context.Context, _ nomad.JobID, alloc string) (bool, error) {
				mu.Lock()
				defer mu.Unlock()
				if alloc != "standby" {
					t.Errorf("it moves the %s", alloc)
				}
				if hasRoom {
					moves = append(moves, time.Since(began))
				}
				return hasRoom, nil
			}}
		go r.Run(t.Context())
		time.Sleep(time.Second) // the test acts between two looks
		phase := func(name string, room bool, list []*services.Service, lasts time.Duration, wantSeconds ...time.Duration) {
			t.Helper()
			mu.Lock()
			began, moves, hasRoom, listed = time.Now().Add(-time.Second), nil, room, list
			mu.Unlock()
			time.Sleep(lasts)
			mu.Lock()
			defer mu.Unlock()
			if !slices.EqualFunc(moves, wantSeconds, func(got, want time.Duration) bool { return got == want*time.Second }) {
				t.Errorf("%s: got moves after %v, want %d seconds", name, moves, wantSeconds)
			}
		}
		crowded := []*services.Service{s}
		phase("while no other host has room", false, crowded, time.Hour)
		phase("while Nomad chooses the same host", true, crowded, 10*time.Minute, 30, 90, 210, 450)
		phase("while it is spread out", true, nil, 2*respreadForget)
		phase("on one host again", true, crowded, 90*time.Second, 60)
	})
}
