package volumes

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

func (w *world) restartWithTotal(bytes uint64) {
	w.Store = w.newServer()
	w.Total = &bytes
}

func (w *world) staysWithinTotal() (stored uint64) {
	w.t.Helper()
	testkit.NoError(w.t, w.list(w.t.Context(), "joule/data/", func(o bucket.Object) error {
		stored += uint64(o.Size)
		return nil
	}))
	if stored > *w.Total {
		w.t.Errorf("the bucket has %d bytes, and its limit is %d", stored, *w.Total)
	}
	return stored
}

func TestV7_TheLimitCountsAllCustomers(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.put("large", files{"a": noise(1, 3*mib)})
		w.restartWithTotal(4 * mib)
		save := func() error { return w.write(w.as(rival, nil, "work"), files{"a": noise(2, 2*mib)}) }
		err := save()
		for _, want := range []string{"use 3 MiB of its limit of 4 MiB", "rival uses 0 MiB", "joule volume remove", "volumes.total_gib"} {
			w.refuses(err, want)
		}
		w.put("small", files{"a": "1"})
		time.Sleep(time.Hour)
		w.Total = new(uint64(0))
		testkit.Must(w.Remove(w.t.Context(), acme, "large", 0))
		w.has("small", 0, files{"a": "1"})
		w.Total = new(uint64(4 * mib))
		testkit.NoError(w.t, save())
	})
}

func TestTheLeaderKnowsTheBucketsUsage(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.put("large", files{"a": noise(1, 3*mib)})
		w.restartWithTotal(4 * mib)
		leading, resign := context.WithCancel(w.t.Context())
		go w.Run(leading)
		time.Sleep(time.Hour)
		if used, limit := w.Usage(); used/mib != 3 || *limit != 4*mib {
			w.t.Errorf("the leader counts %d of %d bytes, want 3 of 4 MiB", used, *limit)
		}
		resign()
		time.Sleep(tallyLife)
		if used, _ := w.Usage(); used != 0 {
			w.t.Errorf("a former leader still counts %d bytes, which may have been removed since", used)
		}
	})
}

func TestCustomersWhoSaveAtOnceShareTheLimit(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.restartWithTotal(7 * mib / 2)
		plain := w.s3
		w.disturb(always, func(r *http.Request) (*http.Response, error) {
			time.Sleep(time.Second) // so that all have signed before one's catalog is written
			return plain.RoundTrip(r)
		})
		var saves sync.WaitGroup
		for i := range 8 {
			customer := ledger.Customer{ID: ledger.CustomerID(i + 1), Name: fmt.Sprint("team", i)}
			saves.Go(func() { _ = w.write(w.as(customer, nil, "work"), files{"a": noise(byte(i), mib)}) })
		}
		saves.Wait()
		if stored := w.staysWithinTotal(); stored < 3*mib {
			w.t.Errorf("only %d bytes were let in", stored)
		}
	})
}

// The quota's leeway would let the task store four times as much.
func TestV7_ATaskGetsNoLeeway(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.quota = 4 * mib
		w.restartWithTotal(4 * mib)
		v := w.as(acme, w.task("attic", "work:/w"), "work")
		step, waits := v.Step, 0
		v.Step = func(ctx context.Context, s *joulev1.VolumeStep) (*joulev1.VolumeStepResult, error) {
			s.CanWait, s.LastSave = true, true
			for {
				result, err := step(ctx, s)
				if !result.GetWait() {
					return result, err
				}
				waits++
				time.Sleep(20 * time.Second)
			}
		}
		for save := range 8 {
			testkit.NoError(w.t, w.write(v, files{"model": noise(byte(save), mib)}))
			w.staysWithinTotal()
		}
		if waits == 0 {
			w.t.Error("no save has waited for the task's own garbage")
		}
		w.refuses(w.write(v, files{"model": noise(9, 7*mib/2)}), "volumes.total_gib")
	})
}

// A customer without money can still make its catalog grow.
func TestCatalogsCount(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.restartWithTotal(2 * mib)
		testkit.Must(w.Limit(w.t.Context(), rival, "empty", []string{strings.Repeat("x", 3*mib/2)}))
		w.refuses(w.write(w.as(acme, nil, "work"), files{"a": noise(1, mib)}), "volumes.total_gib")
	})
}

func TestAServerCountsWhatAnotherHasSigned(t *testing.T) {
	for _, becomesLeader := range []bool{true, false} {
		inVirtualTime(t, func(w *world) {
			w.restartWithTotal(4 * mib)
			testkit.NoError(w.t, w.write(w.as(rival, nil, "work"), files{"a": "1"}))
			first := w.Store
			w.restartWithTotal(4 * mib)
			testkit.NoError(w.t, w.write(w.as(rival, nil, "work"), files{"a": noise(1, 3*mib)}))
			w.Store = first
			pause := tallyLife
			if becomesLeader {
				go w.Run(w.t.Context())
				pause = time.Second
			}
			time.Sleep(pause)
			w.refuses(w.write(w.as(acme, nil, "work"), files{"a": noise(2, 2*mib)}), "volumes.total_gib")
		})
	}
}

func TestACatalogThatCanNotBeReadIsNotAnEmptyOne(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		testkit.NoError(w.t, w.write(w.as(rival, nil, "work"), files{"a": noise(1, 3*mib)}))
		w.restartWithTotal(4 * mib)
		w.disturb(func(r *http.Request) bool { return strings.Contains(r.URL.Path, "rival") }, answering(http.StatusForbidden))
		for range 2 {
			err := w.write(w.as(acme, nil, "work"), files{"a": noise(2, 2*mib)})
			w.refuses(err, "the server's log says why") // the cause can name another customer
		}
	})
}
