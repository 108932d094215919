package transfer

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/testkit"
)

// The first host loses power before each of its requests in turn, while it saves its second epoch.
func TestOutAlwaysBelongsToTheCheckpoint(t *testing.T) {
	for cutAt := range 7 {
		inWorld(t, fmt.Sprint("request ", cutAt), func(w *world) {
			w.config, w.command = batchinit.Config{BucketOut: true, CheckpointEvery: time.Minute}, nil
			epoch := func(rows string) {
				w.write("out/metrics.csv", []byte(rows))
				w.write("checkpoint/rows", []byte(rows))
			}
			ctx, powerOff := context.WithCancel(w.t.Context())
			defer powerOff()
			requests := 0
			w.fault = func(_ *http.Request, next func() *http.Response) (*http.Response, error) {
				if w.get("run/ckpt/"+w.grant.OwnCheckpoint) != nil {
					requests++
				}
				if requests > cutAt {
					powerOff()
					return nil, ctx.Err()
				}
				return next(), nil
			}
			var hostd sync.WaitGroup
			hostd.Go(func() { w.hostd().Do(ctx) })
			w.await("start", w.started.Load)
			epoch("1")
			w.await("checkpoint", func() bool { return w.get("run/ckpt/"+w.grant.OwnCheckpoint) != nil })
			epoch("1,2")
			time.Sleep(2 * time.Minute)
			powerOff()
			hostd.Wait()

			w.newTask()
			want := map[bool]string{false: "1", true: "1,2"}[cutAt == 6]
			w.fault, w.command = nil, func() {
				w.has("checkpoint/rows", []byte(want))
				w.has("out/metrics.csv", []byte(want))
			}
			w.ends(batchinit.Stored, "resuming from")
		})
	}
}

func TestMissingCopyOfOutIsNeverSilent(t *testing.T) {
	inWorld(t, "deleted", func(w *world) {
		w.config = batchinit.Config{BucketOut: true, CheckpointEvery: time.Minute}
		w.command = func() { w.write("checkpoint/step", []byte("1")) }
		w.ends(batchinit.Stored, "")
		w.remove("run/ckpt/" + bucket.SavedOutName(w.grant.OwnCheckpoint, batchinit.SlotA))
		w.newTask()
		w.ends(batchinit.Failed, "its copy of /out, is missing")
	})
	inWorld(t, "a checkpoint of a run without --out", func(w *world) {
		w.config = batchinit.Config{CheckpointEvery: time.Minute}
		w.command = func() { w.write("checkpoint/step", []byte("1")) }
		w.ends(batchinit.Stored, "")
		w.newTask()
		w.config.BucketOut = true
		w.ends(batchinit.Stored, "/out starts empty")
	})
}

func TestExitCodeVouchesOnlyForItsOwnAttempt(t *testing.T) {
	for _, mayDelete := range []bool{true, false} {
		inWorld(t, fmt.Sprint("the key may delete: ", mayDelete), func(w *world) {
			w.config = batchinit.Config{BucketOut: true}
			w.fault = func(r *http.Request, next func() *http.Response) (*http.Response, error) {
				if r.Method == http.MethodDelete && !mayDelete {
					return refusal(http.StatusForbidden, "AccessDenied"), nil
				}
				return next(), nil
			}
			attempt := func(exit string, stopped bool, files ...string) {
				w.newTask()
				w.exitCode = exit
				w.stopping.Store(stopped)
				w.command = func() {
					for _, name := range files {
						w.write("out/"+name, []byte(exit))
					}
				}
				w.ends(batchinit.Stored, "")
			}
			w.runID = "other"
			attempt("124", false, "theirs", "model")
			w.runID = "ours"
			attempt("143", true, "model", "stopped.tmp")
			if got := w.get("run/" + bucket.ExitCodeFile); mayDelete && got != nil || !mayDelete && string(got) != "unfinished\n" {
				w.t.Errorf("a stopped attempt's files have the exit code %q", got)
			}
			attempt("1", false, "core")
			attempt("0", false, "model")
			got := fmt.Sprintf("%s %s %s %s", w.get("run/model"), w.get("run/stopped.tmp"), w.get("run/core"), w.get("run/"+bucket.UnfinishedFile))
			if want := map[bool]string{true: `0   {"other":["theirs"]}`, false: `0 143 1 {"other":["theirs"],"ours":["core","stopped.tmp"]}`}[mayDelete]; got != want || w.get("run/theirs") == nil {
				w.t.Errorf("the bucket has %q, want %q", got, want)
			}
			if strings.Contains(fmt.Sprint(w.said), "aren't results") == mayDelete {
				w.t.Errorf("said %q", w.said)
			}
		})
	}
}

// A successor that found the last checkpoint without the results would do nothing, and report success.
func TestH8_NothingIsStoredFromADeadCard(t *testing.T) {
	inWorld(t, "dead", func(w *world) {
		w.config = batchinit.Config{BucketOut: true, CheckpointEvery: time.Minute}
		w.command = nil
		w.write("out/model", []byte("NaN"))
		time.AfterFunc(30*time.Second, func() { w.write("checkpoint/step", []byte("NaN")) })
		time.AfterFunc(5*time.Minute, func() { w.ended.Store(true) })
		run := w.hostd()
		run.MayStore = func(context.Context) bool { return false }
		run.Do(w.t.Context())
		if w.get("run/model") != nil || w.get("run/ckpt/"+w.grant.OwnCheckpoint) != nil {
			w.t.Error("the files were stored")
		}
	})
}

func TestResultsOfASuccessComeBeforeItsLastCheckpoint(t *testing.T) {
	inWorld(t, "order", func(w *world) {
		w.config = batchinit.Config{BucketOut: true, CheckpointEvery: time.Minute}
		w.command = func() {
			w.write("out/model", []byte("m"))
			w.write("checkpoint/step", []byte("last"))
			testkit.NoError(w.t, os.WriteFile(w.dir+"/.joule-ending", []byte(`{"Succeeded": true}`), 0o644))
		}
		var order []string
		w.fault = func(r *http.Request, next func() *http.Response) (*http.Response, error) {
			if r.Method == http.MethodPut {
				order = append(order, r.URL.Path[len(r.URL.Path)-9:])
			}
			return next(), nil
		}
		w.exitCode = "0"
		w.ends(batchinit.Stored, "")
		if got := strings.Join(order, " "); got != "run/model -a.tar.gz L1.tar.gz exit-code" {
			w.t.Errorf("got %s", got)
		}
	})
}

func TestBucketsThatDifferFromTheMock(t *testing.T) {
	inWorld(t, "Object Lock", func(w *world) {
		w.fault = func(r *http.Request, next func() *http.Response) (*http.Response, error) {
			if r.Method == http.MethodPut && r.Header.Get("Content-MD5") == "" {
				return refusal(http.StatusBadRequest, "InvalidRequest"), nil
			}
			return next(), nil
		}
		w.copiesBothWays(w.someFiles())
	})
	inWorld(t, "another region", func(w *world) {
		w.config.BucketIn = true
		w.fault = func(*http.Request, func() *http.Response) (*http.Response, error) {
			resp := refusal(http.StatusMovedPermanently, "PermanentRedirect")
			resp.Header = http.Header{"X-Amz-Bucket-Region": {"eu-west-1"}}
			return resp, nil
		}
		w.ends(batchinit.Failed, `"eu-west-1", so set AWS_REGION`)
	})
	inWorld(t, "a key that may not list the results", func(w *world) {
		w.fault = func(r *http.Request, next func() *http.Response) (*http.Response, error) {
			if strings.HasPrefix(r.URL.Query().Get("prefix"), "run/") {
				return refusal(http.StatusForbidden, "AccessDenied"), nil
			}
			return next(), nil
		}
		w.copiesBothWays(map[string][]byte{"a": []byte("a")})
	})
}

func TestSlowDownloadShowsItsProgress(t *testing.T) {
	inWorld(t, "in", func(w *world) {
		w.put("data/a", make([]byte, 1e6))
		w.config.BucketIn = true
		w.fault = func(_ *http.Request, next func() *http.Response) (*http.Response, error) {
			time.Sleep(10 * time.Second)
			return next(), nil
		}
		w.ends(batchinit.Loaded, "downloading --in: 1 MB so far")
	})
}

func TestB4_AFinishedRunsOutIsForNoOtherRun(t *testing.T) {
	for name, c := range map[string]struct {
		fails, isLocal, isLost, wasSaved, isSameRun bool
		wantsOut                                    bool
	}{
		"results in the bucket":           {},
		"results for the client":          {isLocal: true},
		"no change since the last copy":   {wasSaved: true},
		"the same run on another host":    {isSameRun: true, wantsOut: true},
		"the command has failed":          {fails: true, wantsOut: true},
		"the bucket has refused a result": {isLost: true, wantsOut: true},
		"the client is gone":              {isLocal: true, isLost: true, wantsOut: true},
	} {
		inWorld(t, name, func(w *world) {
			w.config = batchinit.Config{BucketOut: !c.isLocal, AwaitRelease: c.isLocal, CheckpointEvery: time.Minute}
			w.runID, w.fetched, w.command = "monday", !c.isLost, nil
			w.fault = func(r *http.Request, next func() *http.Response) (*http.Response, error) {
				if c.isLost && r.URL.Path == "/lab/run/rows" {
					return refusal(http.StatusForbidden, "AccessDenied"), nil
				}
				return next(), nil
			}
			var hostd sync.WaitGroup
			hostd.Go(func() { w.hostd().Do(w.t.Context()) })
			w.await("start", w.started.Load)
			w.write("out/rows", []byte("1"))
			w.write("checkpoint/day", []byte("1"))
			if c.wasSaved {
				w.await("checkpoint", func() bool { return w.get("run/ckpt/"+w.grant.OwnCheckpoint) != nil })
			}
			w.write(".joule-ending", fmt.Appendf(nil, `{"Succeeded": %t}`, !c.fails))
			w.ended.Store(true)
			hostd.Wait()

			w.newTask()
			if !c.isSameRun {
				w.runID = "tuesday"
			}
			w.fault, w.command = nil, func() {}
			w.ends(batchinit.Stored, "resuming from")
			w.has("checkpoint/day", []byte("1"))
			if _, err := os.Stat(w.dir + "/out/rows"); (err == nil) != c.wantsOut {
				w.t.Errorf("want the earlier /out: %t, got %v", c.wantsOut, err)
			}
		})
	}
}
