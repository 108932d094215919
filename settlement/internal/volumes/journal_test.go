package volumes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
)

// create adds an empty volume in one write.
func (w *world) create(server *Store, name string) error {
	_, err := server.Limit(w.t.Context(), acme, name, nil)
	return err
}

func (w *world) lists(server *Store, want string) {
	w.t.Helper()
	var names []string
	for _, v := range testkit.Must(server.List(w.t.Context(), acme, "")).Volumes {
		names = append(names, v.Name)
	}
	if got := strings.Join(names, " "); got != want {
		w.t.Errorf("got the volumes %q, want %q", got, want)
	}
}

// nextPut matches one PUT whose object's name has some text.
func nextPut(text string) func(*http.Request) bool {
	var isUsed atomic.Bool
	return func(r *http.Request) bool {
		return r.Method == http.MethodPut && strings.Contains(r.URL.Path, text) && !isUsed.Swap(true)
	}
}

func TestV1_AnotherServerTakesOverAtAnyWrite(t *testing.T) {
	for _, object := range []string{claimKind, "catalogs", wholeKind, changesKind} {
		for _, isBefore := range []bool{true, false} {
			inVirtualTime(t, func(w *world) {
				other, plain := w.newServer(), w.s3
				w.disturb(nextPut(object), func(r *http.Request) (*http.Response, error) {
					takeOver := func() { testkit.NoError(w.t, w.create(other, "c")) }
					if isBefore {
						takeOver()
					} else {
						defer takeOver()
					}
					return plain.RoundTrip(r)
				})
				testkit.NoError(w.t, w.create(w.Store, "a"), w.create(w.Store, "b"))
				for _, server := range []*Store{w.Store, other, w.newServer()} {
					w.lists(server, "a b c")
				}
			})
		}
	}
}

func TestV1_AFailedWriteThatArrivesLateUndoesNothing(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		testkit.NoError(w.t, w.create(w.Store, "a"))
		var late *http.Request
		w.disturb(nextPut(changesKind), func(r *http.Request) (*http.Response, error) {
			late = r.Clone(w.t.Context())
			late.Body = io.NopCloser(bytes.NewReader(testkit.Must(io.ReadAll(r.Body))))
			return answerWith(http.StatusForbidden), nil
		})
		w.refuses(w.create(w.Store, "failed"), "403")
		testkit.NoError(w.t, w.create(w.Store, "b"))
		resp, err := w.s3.RoundTrip(late)
		testkit.NoError(w.t, err, resp.Body.Close())
		w.lists(w.newServer(), "a b")
	})
}

func TestV1_AnUpgradeKeepsAWriteOfRelease06(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.hasOldServer.Store(true)
		w.put("a", files{"f": "1"})
		if objects := testkit.Must(w.positions(w.t.Context(), ownerOf(acme), "")); len(objects) > 0 {
			w.t.Errorf("the journal has begun beside a server of 0.6: %v", objects)
		}
		old, plain := w.newServer(), w.s3
		old.UsesJournal = func() bool { return false }
		w.hasOldServer.Store(false)
		w.disturb(nextPut("catalogs"), func(seal *http.Request) (*http.Response, error) {
			testkit.NoError(w.t, w.create(old, "b"))
			return plain.RoundTrip(seal)
		})
		testkit.NoError(w.t, w.create(w.Store, "c"), w.create(old, "d"))
		w.lists(w.Store, "a b c d")
		w.has("a", 0, files{"f": "1"})
	})
}

// Each mock behaves as its store is documented or was seen to.
func TestV1_VolumesNeedNoConditionalWrites(t *testing.T) {
	var written sync.Map
	for name, refusal := range map[string]func(*http.Request) int{
		"Garage ignores conditions": func(r *http.Request) int {
			r.Header.Del("If-Match")
			r.Header.Del("If-None-Match")
			return 0
		},
		"B2 refuses them": func(r *http.Request) int {
			return map[bool]int{true: http.StatusNotImplemented}[r.Header.Get("If-Match")+r.Header.Get("If-None-Match") != ""]
		},
		"Ceph matches no ETag in quotes": func(r *http.Request) int {
			return map[bool]int{true: http.StatusPreconditionFailed}[strings.Contains(r.Header.Get("If-Match"), `"`)]
		},
		"R2 takes one write a second for each key": func(r *http.Request) int {
			if last, exists := written.Load(r.URL.Path); exists && time.Since(last.(time.Time)) < time.Second {
				return http.StatusTooManyRequests
			}
			written.Store(r.URL.Path, time.Now())
			return 0
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(w *world) {
				w.hasOldServer.Store(true)
				testkit.NoError(w.t, w.create(w.Store, "old"))
				w.hasOldServer.Store(false)
				plain := w.s3
				w.s3 = transportFunc(func(r *http.Request) (*http.Response, error) {
					isSigned := r.Header.Get("Authorization") != "" || r.URL.Query().Has("X-Amz-Signature") && strings.Contains(r.URL.Path, "/data/")
					if r.Method != http.MethodPut || !isSigned {
						return plain.RoundTrip(r)
					}
					if status := refusal(r); status != 0 {
						return answerWith(status), nil
					}
					return plain.RoundTrip(r)
				})
				var puts sync.WaitGroup
				for i := range 20 {
					puts.Go(func() { w.put(fmt.Sprint("v", i), files{"a": "1"}) })
				}
				puts.Wait()
				w.Store = w.newServer()
				w.has("v19", 0, files{"a": "1"})
			})
		})
	}
}

func TestV1_AJournalIsTrimmedAndReadAgain(t *testing.T) {
	w := inRealTime(t)
	w.put("a", files{"f": "1"})
	for i := range changesMax + 5 {
		testkit.Must(w.Limit(t.Context(), acme, "b", []string{fmt.Sprint(i)}))
	}
	w.put("c", files{"f": noise(1, mib)})
	testkit.Must(w.Remove(t.Context(), acme, "c", 0))
	w.cleanUpAfter(0)
	if counted, _ := w.used(); counted < mib {
		t.Errorf("%d bytes count: the listing's times don't show that the garbage is new", counted)
	}
	testkit.NoError(t, w.checkHealth(t.Context(), "joule/probe-health"))
	w.Store = w.newServer()
	w.has("a", 0, files{"f": "1"})
	w.lists(w.Store, "a b")
	if left := testkit.Must(w.positions(t.Context(), ownerOf(acme), "")); len(left) >= changesMax {
		t.Errorf("%d objects are left", len(left))
	}
}

func TestV1_ADamagedJournalIsNotAnOlderOne(t *testing.T) {
	for _, lost := range [][2]int{{1, 2}, {2, 3}, {0, 4}} { // the whole catalog, a change, and everything
		inVirtualTime(t, func(w *world) {
			ctx := w.t.Context()
			testkit.NoError(w.t, w.create(w.Store, "a"), w.create(w.Store, "b"), w.create(w.Store, "c"))
			for _, p := range testkit.Must(w.positions(ctx, ownerOf(acme), ""))[lost[0]:lost[1]] {
				testkit.NoError(w.t, w.deleteAll(ctx, []string{w.journalPrefix(ownerOf(acme)) + p.String()}))
			}
			for range 2 {
				w.refuses(w.create(w.newServer(), "d"), "operator must restore")
			}
		})
	}
}

func TestV1_ABucketWhoseListingsLagIsRefused(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.disturb(func(r *http.Request) bool { return r.URL.Query().Has("list-type") }, func(*http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("<ListBucketResult/>"))}, nil
		})
		w.refuses(w.create(w.Store, "a"), "listing lacks")
		w.refuses(w.checkHealth(w.t.Context(), "probe"), "listing lacks")
	})
}

func TestAFullBucketStillGivesTasksTheirFiles(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.put("data", files{"a": "1"})
		w.Store = w.newServer()
		w.disturb(func(r *http.Request) bool { return r.Method == http.MethodPut }, answering(http.StatusForbidden))
		batch := []*transaction{{isChange: true}, {}}
		for _, t := range batch {
			t.ctx, t.done, t.do = w.t.Context(), make(chan struct{}), func(*catalog) error { return nil }
		}
		w.answer(&journal{store: w.Store, owner: ownerOf(acme)}, batch)
		w.refuses(batch[0].err, "403")
		testkit.NoError(w.t, batch[1].err)
		v, dir := w.as(acme, w.task("attic", "data:/d:ro"), "data"), w.t.TempDir()
		testkit.NoError(w.t, v.Choose(w.t.Context(), 0))
		testkit.Must(v.Get(w.t.Context(), &volume.Copy{Dir: dir}))
		w.dirHas(dir, files{"a": "1"})
	})
}

func TestATransactionEndsWithItsCall(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.refuses(w.update(w.t.Context(), ownerOf(acme), func(*catalog) error { panic("a fault") }), "a fault")
		loaded := weak.Make(testkit.Must(w.load(w.t.Context(), ownerOf(acme))))
		synctest.Wait()
		runtime.GC()
		if loaded.Value() != nil {
			w.t.Error("a catalog stays in memory for as long as its caller's context")
		}
	})
}

func TestV1_ASealWaitsForAWriteThatIsUnderWay(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		plain := w.s3
		w.disturb(nextPut("catalogs"), func(r *http.Request) (*http.Response, error) {
			if r.Header.Get("If-None-Match") == "" {
				w.t.Error("the second try has no condition")
			}
			return plain.RoundTrip(r)
		})
		w.disturb(nextPut("catalogs"), answering(http.StatusConflict))
		testkit.NoError(w.t, w.create(w.Store, "a"))
	})
}

func TestAFullCatalogTakesOnlyMarks(t *testing.T) {
	before := &catalog{Volumes: []*record{{frozen: make([]byte, catalogBytesMax)}}}
	for number, fits := range []bool{true, false} {
		after := &catalog{header: header{LastNumber: uint64(number)}, Volumes: []*record{{frozen: make([]byte, catalogBytesMax+1)}}}
		if err := after.checkGrowth(before); (err == nil) != fits {
			t.Errorf("with %d new uploads: got %v", number, err)
		}
	}
}

// sweep has runs save every 30 s, at 50 ms a request. It returns all traffic with the bucket for one save.
func sweep(t *testing.T, runs, saves int) (bytesPerSave int64) {
	const every = 30 * time.Second
	inVirtualTime(t, func(w *world) {
		testkit.NoError(w.t, w.probe(w.t.Context()))
		var traffic atomic.Int64
		plain := w.s3
		w.s3 = transportFunc(func(r *http.Request) (*http.Response, error) {
			time.Sleep(50 * time.Millisecond)
			resp, err := plain.RoundTrip(r)
			if err == nil {
				body := testkit.Must(io.ReadAll(resp.Body))
				resp.Body = io.NopCloser(bytes.NewReader(body))
				traffic.Add(r.ContentLength + int64(len(body)))
			}
			return resp, err
		})
		var all sync.WaitGroup
		for i := range runs {
			name := fmt.Sprintf("run.%04d", i)
			v := w.as(acme, w.task("attic", name+":/checkpoint:results"), name)
			all.Go(func() {
				time.Sleep(every * time.Duration(i) / time.Duration(runs))
				for step := range saves {
					ctx, cancel := context.WithTimeout(w.t.Context(), every)
					data := fmt.Sprint(step)
					peer := forging(data, func(pack volume.Object) []volume.Entry { return fileOf("step", data, pack, 1) })
					if err := errors.Join(v.Begin(ctx), v.Upload(ctx, peer)); err != nil {
						w.t.Errorf("%s has missed save %d: %v", name, step, err)
					}
					<-ctx.Done()
					cancel()
				}
			})
		}
		w.cleanUpAfter(time.Duration(saves-1) * every)
		all.Wait()
		bytesPerSave = traffic.Load() / int64(runs*saves)
	})
	return bytesPerSave
}

func TestASweepsTrafficGrowsWithItsRuns(t *testing.T) {
	testkit.Slow(t)
	const saves = 4
	runs := 100
	if testing.Short() { // the mock reads all its keys for each listing
		runs = 20
	}
	few, many := sweep(t, runs, saves), sweep(t, 10*runs, saves)
	t.Logf("a save costs %d bytes among %d runs, and %d among ten times as many", few, runs, many)
	if float64(many) > 1.2*float64(few) {
		t.Error("want at most 1.2 times as much")
	}
}
