package volumes

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
)

// fill gives all writes with content to a fault, as SeaweedFS does on a full disk, until the returned function is called.
func (w *world) fill(fault transportFunc) (makeRoom func()) {
	var hasRoom atomic.Bool
	plain := w.s3
	w.s3 = transportFunc(func(r *http.Request) (*http.Response, error) {
		if r.Method == http.MethodPut && r.ContentLength > 0 && !hasRoom.Load() {
			return fault(r)
		}
		return plain.RoundTrip(r)
	})
	return func() { hasRoom.Store(true) }
}

func quotaExceeded(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusForbidden, Body: io.NopCloser(strings.NewReader("<Error><Code>QuotaExceeded</Code></Error>"))}, nil
}

var fullBuckets = map[string]transportFunc{
	"it hangs": silence, "500": answering(http.StatusInternalServerError), "507": answering(http.StatusInsufficientStorage), "its quota": quotaExceeded,
}

// asCommand returns a context with the default time limit of the CLI.
func (w *world) asCommand() context.Context {
	ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Second)
	w.t.Cleanup(cancel)
	return ctx
}

func (w *world) stores(least, most uint64) {
	w.t.Helper()
	if _, stored := w.used(); stored < least || stored > most {
		w.t.Errorf("the bucket has %d bytes, want %d to %d", stored, least, most)
	}
}

func TestV6_AFullBucketCanBeEmptied(t *testing.T) {
	for name, fault := range fullBuckets {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(w *world) {
				shared := noise(1, 4*mib)
				first := w.put("work", files{"shared": shared})
				second := w.put("work", files{"shared": shared, "own": noise(2, 2*mib)})
				testkit.Must(w.RollBack(w.t.Context(), acme, "work", first.Id))
				w.put("large", files{"a": noise(3, 8*mib)})
				time.Sleep(time.Hour)
				makeRoom := w.fill(fault)
				stuck, giveUp := context.WithCancel(w.t.Context())
				go func() { _, _ = w.Limit(stuck, acme, "stuck", nil) }()
				time.Sleep(time.Second)

				testkit.Must(w.Remove(w.asCommand(), acme, "large", 0))
				giveUp()
				w.Store = w.newServer()
				testkit.Must(w.Remove(w.asCommand(), acme, "work", second.Id))
				testkit.Must(w.Remove(w.asCommand(), acme, "work", first.Id)) // the newest snapshot has the same objects
				w.stores(4*mib, 5*mib)
				w.lists(w.newServer(), "work")
				_, err := w.Remove(w.asCommand(), acme, "large", 0)
				w.refuses(err, "does not exist")

				makeRoom()
				w.cleanUpAfter(time.Hour)
				w.Store = w.newServer()
				w.has("work", 0, files{"shared": shared})
				if counted, _ := w.used(); counted > 5*mib {
					w.t.Errorf("%d bytes still count", counted)
				}
			})
		})
	}
}

func TestV6_TheUploadsThatFilledTheBucketAreDeleted(t *testing.T) {
	for name, fault := range fullBuckets {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(w *world) {
				w.put("work", files{"a": "precious"})
				time.Sleep(time.Hour)
				plain := w.s3
				for i, name := range []string{"work", "new"} {
					var isFull atomic.Bool
					w.s3 = transportFunc(func(r *http.Request) (*http.Response, error) {
						if r.Method == http.MethodPut && r.ContentLength > 0 && isFull.Load() {
							return quotaExceeded(r)
						}
						if r.ContentLength > mib {
							defer isFull.Store(true)
						}
						return plain.RoundTrip(r)
					})
					if w.write(w.as(acme, nil, name), files{"big": noise(byte(i), 6*mib)}) == nil {
						w.t.Fatal("the full bucket has taken a snapshot")
					}
					time.Sleep(5 * time.Minute)
				}
				w.s3 = plain
				w.stores(6*mib, 13*mib)
				makeRoom := w.fill(fault)

				time.Sleep(uploadIdleMax)
				w.refuses(w.CleanUp(w.t.Context()), "is full or refuses writes")
				w.stores(0, mib)

				makeRoom()
				w.Store = w.newServer()
				w.cleanUpAfter(time.Hour)
				w.has("work", 0, files{"a": "precious"})
				if counted, _ := w.used(); counted > mib {
					w.t.Errorf("%d bytes still count", counted)
				}
			})
		})
	}
}

func TestV6_AFailedSaveNamesTheCause(t *testing.T) {
	const cause = "is full or refuses writes"
	for name, fault := range fullBuckets {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(w *world) {
				v := w.as(acme, nil, "work")
				testkit.NoError(w.t, v.Begin(w.t.Context()))
				w.fill(fault)
				w.refuses(w.as(acme, nil, "work").Begin(w.asCommand()), cause)
				w.refuses(w.checkHealth(w.t.Context(), "probe"), cause)
				w.Store = w.newServer() // which has yet to probe the bucket
				w.refuses(w.as(acme, nil, "work").Begin(w.asCommand()), cause)
				time.Sleep(time.Minute) // until the probe gives up
			})
		})
	}
	inVirtualTime(t, func(w *world) { // the catalog's small writes still fit
		plain := w.s3
		w.s3 = transportFunc(func(r *http.Request) (*http.Response, error) {
			if r.ContentLength > mib {
				return answerWith(http.StatusInternalServerError), nil
			}
			return plain.RoundTrip(r)
		})
		w.refuses(w.write(w.as(acme, nil, "work"), files{"a": noise(1, 2*mib)}), cause)
	})
}

func TestAFullBucketKeepsARemovalsGuards(t *testing.T) {
	for _, refusesMarks := range []bool{false, true} {
		inVirtualTime(t, func(w *world) {
			old := w.put("work", files{"a": "0"})
			head := w.put("work", files{"a": "1"})
			testkit.NoError(w.t, w.write(w.as(acme, w.task("attic", "busy:/w"), "busy"), files{"a": "2"}))
			time.Sleep(time.Hour)
			makeRoom := w.fill(quotaExceeded)
			var isFull atomic.Bool
			isFull.Store(refusesMarks)
			w.disturb(func(r *http.Request) bool { return isFull.Load() && r.Method == http.MethodPut }, quotaExceeded)
			w.Store = w.newServer() // without a claim, so the bucket refuses before the catalog is read
			_, err := w.Remove(w.asCommand(), acme, "busy", 0)
			w.refuses(err, "is being written")
			if _, err := w.Remove(w.asCommand(), acme, "work", head.Id); err == nil {
				w.t.Error("the newest snapshot is removed")
			}
			if _, err := w.Remove(w.asCommand(), acme, "work", old.Id); (err != nil) != refusesMarks {
				w.t.Errorf("an earlier snapshot: got %v", err)
			}
			_, err = w.Remove(w.asCommand(), rival, "work", 0)
			if err == nil {
				w.t.Error("another customer has removed the volume")
			}
			makeRoom()
			isFull.Store(false)
			w.has("work", 0, files{"a": "1"})
			w.has("busy", 0, files{"a": "2"})
		})
	}
}

func TestTheCleanUpFinishesARemovalWithoutRoom(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.put("large", files{"a": noise(1, 2*mib)})
		time.Sleep(time.Hour)
		w.fill(answering(http.StatusInternalServerError))
		var hasCrashed atomic.Bool
		w.disturb(func(r *http.Request) bool { return !hasCrashed.Load() && r.Method == http.MethodDelete }, silence)
		testkit.Must(w.Remove(w.asCommand(), acme, "large", 0))
		w.stores(2*mib, 3*mib)
		hasCrashed.Store(true)
		w.Store = w.newServer()
		w.refuses(w.CleanUp(w.t.Context()), "is full")
		w.stores(0, 0)
	})
}

// The rollback fails, and its write arrives only after its snapshot's objects are deleted.
func TestALateWriteBringsNoRemovedSnapshotBack(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		old := w.put("work", files{"a": "1"})
		w.put("work", files{"a": "2"})
		time.Sleep(time.Hour)
		var late *http.Request
		makeRoom := w.fill(func(r *http.Request) (*http.Response, error) {
			if late == nil {
				late = r.Clone(w.t.Context())
				late.Body = io.NopCloser(bytes.NewReader(testkit.Must(io.ReadAll(r.Body))))
			}
			return quotaExceeded(r)
		})
		_, err := w.RollBack(w.asCommand(), acme, "work", old.Id)
		w.refuses(err, "is full")
		testkit.Must(w.Remove(w.asCommand(), acme, "work", old.Id))
		makeRoom()
		resp, err := w.s3.RoundTrip(late)
		testkit.NoError(w.t, err, resp.Body.Close())
		w.has("work", 0, files{"a": "2"})
	})
}

// Room returns for a moment, and another server commits a snapshot with the objects that the removal would delete.
func TestAMarkYieldsToAnotherServersWrite(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		old := w.put("work", files{"a": "1"})
		w.put("work", files{"a": "2"})
		time.Sleep(time.Hour)
		makeRoom := w.fill(quotaExceeded)
		plain := w.s3
		w.disturb(nextPut("."), func(mark *http.Request) (*http.Response, error) {
			makeRoom()
			testkit.Must(w.newServer().RollBack(w.t.Context(), acme, "work", old.Id))
			return plain.RoundTrip(mark)
		})
		testkit.Must(w.Remove(w.asCommand(), acme, "work", old.Id))
		w.has("work", 0, files{"a": "1"})
		_, err := w.get("work", old.Id)
		w.refuses(err, "has no snapshot")
	})
}

func TestARemovalWhoseAnswerIsLateSucceeds(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.put("work", files{"a": "1"})
		plain := w.s3
		w.disturb(nextPut(changesKind), func(r *http.Request) (*http.Response, error) {
			resp, err := plain.RoundTrip(r)
			testkit.NoError(w.t, err, resp.Body.Close())
			return silence(r)
		})
		testkit.Must(w.Remove(w.asCommand(), acme, "work", 0))
		w.lists(w.newServer(), "")
	})
}

func TestABucketThatRefusesMarksLosesTheFilesFirst(t *testing.T) {
	for _, hasOldServer := range []bool{false, true} {
		inVirtualTime(t, func(w *world) {
			w.hasOldServer.Store(hasOldServer)
			w.put("work", files{"a": "1"})
			manifest := w.put("large", files{"a": noise(1, 2*mib)}).Manifest
			var hasRoom atomic.Bool
			w.disturb(func(r *http.Request) bool { return r.Method == http.MethodPut && !hasRoom.Load() }, answering(http.StatusInsufficientStorage))
			full := w.s3
			for _, stopsAtManifest := range []bool{true, false} { // as a crash before and after its deletion would
				w.disturb(func(r *http.Request) bool {
					return r.Method == http.MethodDelete && strings.HasSuffix(r.URL.Path, manifest) == stopsAtManifest
				}, silence)
				_, err := w.Remove(w.asCommand(), acme, "large", 0)
				w.refuses(err, "doesn't answer")
				w.stores(2*mib, 3*mib)
				w.s3 = full
			}
			hasRoom.Store(true)
			w.refuses(w.as(acme, nil, "large").Put(w.t.Context(), &volume.Copy{Dir: w.dirWith(files{"a": noise(1, 2*mib)})}), "404")

			hasRoom.Store(false)
			_, err := w.Remove(w.asCommand(), acme, "large", 0)
			w.refuses(err, "remove it again later")
			w.stores(1, mib)
			hasRoom.Store(true)
			testkit.Must(w.Remove(w.asCommand(), acme, "large", 0))
			w.has("work", 0, files{"a": "1"})
		})
	}
}

func TestAnotherFaultDeletesNothing(t *testing.T) {
	for _, status := range []int{http.StatusForbidden, http.StatusInternalServerError, http.StatusServiceUnavailable} {
		inVirtualTime(t, func(w *world) {
			w.put("work", files{"a": noise(1, mib)})
			time.Sleep(time.Hour)
			w.disturb(func(r *http.Request) bool { return r.Method == http.MethodPut }, answering(status))
			_, err := w.Remove(w.asCommand(), acme, "work", 0)
			w.refuses(err, "the bucket answered")
			w.stores(mib, 2*mib)
		})
	}
}

// An earlier try's write has removed the volume after all. A new volume may have its name.
func TestALateRemovalSparesANewVolume(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.put("work", files{"a": "new"})
		for _, name := range []string{"work", "unused"} {
			testkit.NoError(w.t, w.deleteThenRemove(w.asCommand(), ownerOf(acme), name, removal{volume: 1000}, func(*catalog) error { return nil }))
		}
		w.has("work", 0, files{"a": "new"})
	})
}

// Customers copy a volume out before they remove it.
func TestV6_AFullBucketCanBeRead(t *testing.T) {
	for name, fault := range fullBuckets {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(w *world) {
				w.put("work", files{"a": "1"})
				time.Sleep(24 * time.Hour) // so that the read is worth a note
				w.fill(fault)
				stuck, giveUp := context.WithCancel(w.t.Context())
				defer giveUp()
				go func() { _, _ = w.Limit(stuck, acme, "stuck", nil) }()
				time.Sleep(time.Second)
				v, dir := w.as(acme, nil, "work"), w.t.TempDir()
				testkit.NoError(w.t, v.BeginFetch(w.asCommand(), 0))
				testkit.Must(v.Get(w.asCommand(), &volume.Copy{Dir: dir}))
				w.dirHas(dir, files{"a": "1"})
				w.refuses(v.Choose(w.asCommand(), 0), "bucket") // a run's snapshot must not expire (rule V2)
			})
		})
	}
}
