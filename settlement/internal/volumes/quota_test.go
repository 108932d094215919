package volumes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/internal/volume/remote"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// recordUploads returns a function that stores all signed uploads again, as slow or repeated requests would.
func (w *world) recordUploads() (repeat func()) {
	testkit.NoError(w.t, w.probe(w.t.Context()))
	var uploads sync.Map
	plain := w.s3
	w.s3 = transportFunc(func(r *http.Request) (*http.Response, error) {
		if r.Method == http.MethodPut && r.Header.Get("Authorization") == "" {
			body := testkit.Must(io.ReadAll(r.Body))
			uploads.Store(strings.TrimPrefix(r.URL.Path, "/lab/"), body)
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		return plain.RoundTrip(r)
	})
	return func() {
		for object, body := range uploads.Range {
			testkit.Must(w.call(w.t.Context(), bucket.Request{Method: http.MethodPut, Object: object.(string)}, body.([]byte), nil))
		}
	}
}

func TestV3_TheQuotaCountsAllThatCanStillArrive(t *testing.T) {
	for _, way := range []string{"close the upload", "remove the volume", "remove the snapshot"} {
		inVirtualTime(t, func(w *world) {
			ctx, repeat := w.t.Context(), w.recordUploads()
			w.quota = 3 * mib
			for i := range 6 {
				v := w.as(acme, nil, "data")
				step := v.Step
				v.Step = func(ctx context.Context, s *joulev1.VolumeStep) (*joulev1.VolumeStepResult, error) {
					if s.Action == joulev1.VolumeAction_VOLUME_ACTION_COMMIT && way == "close the upload" {
						s.Action = joulev1.VolumeAction_VOLUME_ACTION_CLOSE
					}
					return step(ctx, s)
				}
				if err := w.write(v, files{"a": noise(byte(i), mib)}); err != nil {
					w.refuses(err, "quota of 3 MiB")
				} else if way == "remove the volume" {
					testkit.Must(w.Remove(ctx, acme, "data", 0))
				} else if v.Base != nil {
					testkit.Must(w.Remove(ctx, acme, "data", v.Base.Id))
				}
				w.cleanUpAfter(10 * time.Second)
			}
			repeat()
			if counted, stored := w.used(); stored > counted || counted > w.quota || stored < 2*mib {
				w.t.Errorf("%s: %d bytes count and %d are stored", way, counted, stored)
			}
			for range 3 {
				w.cleanUpAfter(time.Hour)
			}
			repeat()
			w.cleanUpAfter(24 * time.Hour)
			if counted, stored := w.used(); stored > counted || counted > 2*mib {
				w.t.Errorf("%s: a day after slow requests, %d bytes count and %d are stored", way, counted, stored)
			}
		})
	}
}

func TestV3_ARunsOwnGarbageNeverCostsItASave(t *testing.T) {
	testkit.Slow(t)
	for _, c := range []struct {
		runs    int
		quota   uint64
		mayWait bool
	}{{1, 17 * mib / 2, false}, {3, 24 * mib, false}, {1, 5 * mib / 2, true}, {1, 3 * mib / 2, true}} {
		inVirtualTime(t, func(w *world) {
			w.quota = c.quota
			var runs []*remote.Volume
			for i := range c.runs {
				runs = append(runs, w.as(acme, w.task("attic", fmt.Sprint("v", i, ":/w")), fmt.Sprint("v", i)))
				if c.mayWait {
					repeatAsAHost(runs[i])
				}
			}
			for save := range 20 {
				time.Sleep(30 * time.Second)
				for _, v := range runs {
					err := w.write(v, files{"model": noise(byte(save), mib)})
					if _, stored := w.used(); err != nil || stored > 3*w.quota {
						w.t.Fatalf("%+v, save %d: %v; %d bytes are stored", c, save, err, stored)
					}
				}
			}
			w.has("v0", 0, files{"model": noise(19, mib)})
		})
	}
}

func TestV3_ARunsEarlierAttemptsNeverCostItASave(t *testing.T) {
	testkit.Slow(t)
	for name, quota := range map[string]uint64{"work": 5 * mib / 2, "small": 2 * mib, "run.1": 2 * mib} {
		inVirtualTime(t, func(w *world) {
			w.quota = quota
			w.put("other", files{"a": noise(99, int(quota)-5*mib/4)})
			for attempt := range 5 {
				task := w.task("attic", name+":/w")
				task.Job = "train"
				v := w.as(acme, task, name)
				repeatAsAHost(v)
				for save := range 3 {
					testkit.NoError(w.t, w.write(v, files{"model": noise(byte(3*attempt+save), mib)}))
				}
				w.standings.Store(task.Lease, Gone)
			}
			w.has(name, 0, files{"model": noise(14, mib)})
		})
	}
}

func TestV3_TheCheckpointThatWasSentNeverCostsARunASave(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.quota = 7 * mib / 4
		w.put("run.1", files{"model": noise(9, mib)})
		v := w.as(acme, w.task("attic", "run.1:/checkpoint:results"), "run.1")
		repeatAsAHost(v)
		for save := range 3 {
			testkit.NoError(w.t, w.write(v, files{"model": noise(byte(save), mib)}))
		}
		w.has("run.1", 0, files{"model": noise(2, mib)})
	})
}

// repeatAsAHost repeats for 10 minutes the steps for which the servers are unavailable.
func repeatAsAHost(v *remote.Volume) { repeatSteps(v, 20*time.Second, 10*time.Minute) }

func repeatSteps(v *remote.Volume, every, limit time.Duration) {
	step := v.Step
	v.Step = func(ctx context.Context, s *joulev1.VolumeStep) (*joulev1.VolumeStepResult, error) {
		for began := time.Now(); ; {
			result, err := step(ctx, s)
			if refusal, is := errors.AsType[*Error](err); !is || refusal.Reason != unavailable || time.Since(began) > limit {
				return result, err
			}
			select {
			case <-time.After(every):
			case <-ctx.Done():
				return nil, err
			}
		}
	}
}

func TestV3_ARunThatOnlyGrowsPassesTheQuotaOnce(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.quota = 9 * mib / 2
		w.put("other", files{"a": noise(9, 3*mib)})
		v, kept := w.as(acme, w.task("attic", "work:/w"), "work"), &volume.Copy{Dir: w.t.TempDir()}
		grow := func(i byte) error {
			testkit.WriteFile(w.t, fmt.Sprint(kept.Dir, "/", i), noise(i, mib))
			return v.Put(w.t.Context(), kept)
		}
		testkit.NoError(w.t, grow(1), grow(2))
		w.refuses(grow(3), "`joule volume remove` frees space")
	})
}

func TestV2_ResultsStayUntilTheyAreFetched(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		task := w.task("attic", "run.1.out:/out:results")
		testkit.NoError(w.t, w.write(w.as(acme, task, "run.1.out"), files{"a": "1"}))
		w.standings.Store(task.Lease, Gone)
		w.cleanUpAfter(10 * keep)
		w.has("run.1.out", 0, files{"a": "1"})
		w.cleanUpAfter(keep + time.Hour)
		w.lists(w.Store, "")
	})
}

// endCall leaves a run's volume with a result that nobody has read.
func (w *world) endCall(name string) {
	task := w.task("attic", name+":/checkpoint:results")
	host := w.as(acme, task, name)
	testkit.NoError(w.t, w.write(host, files{"out/.joule-result": "=1"}), host.Close(w.t.Context()))
	w.standings.Store(task.Lease, Gone)
}

func TestV2_AnUnreadCallExpiresWithItsRecord(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		const unread, halfRead, plain = "run.1.joule-call", "run.2.joule-call", "run.3.out"
		for _, name := range []string{unread, halfRead, plain} {
			w.endCall(name)
		}
		w.cleanUpAfter(keep / 2) // their records come late
		w.recorded = []string{unread, halfRead}
		w.cleanUpAfter(30 * keep)
		w.cleanUpAfter(cleanUpEvery)
		w.lists(w.Store, unread+" "+halfRead+" "+plain)
		if w.lookups != 1 {
			w.t.Errorf("the records were read %d times, want once a day", w.lookups)
		}

		w.recorded, w.recordsErr = nil, io.ErrUnexpectedEOF
		w.cleanUpAfter(keep)
		w.lists(w.Store, unread+" "+halfRead+" "+plain)

		w.recordsErr = nil
		testkit.NoError(w.t, w.as(acme, nil, halfRead).BeginFetch(w.t.Context(), 0))
		w.cleanUpAfter(24 * time.Hour)
		w.lists(w.Store, halfRead+" "+plain)
		w.cleanUpAfter(keep)
		w.cleanUpAfter(time.Hour)
		if left := testkit.Must(w.load(w.t.Context(), ownerOf(acme))).Volumes; len(left) != 1 || left[0].Name != plain {
			w.t.Errorf("the catalog has %d volumes, want only %s", len(left), plain)
		}
	})
}

func TestV2_NoCountDropsASnapshotInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &record{}
		add := func(id uint64) {
			r.add(&joulev1.VolumeSnapshot{Id: id})
			r.limitSnapshots()
			markUsed(r.head()) // as its run's submission does
		}
		for id := range uint64(2 * snapshotsMax) {
			add(id + 1)
		}
		during := len(r.Snapshots)
		time.Sleep(inUseFor)
		add(3 * snapshotsMax)
		if during != 2*snapshotsMax || len(r.Snapshots) != snapshotsMax {
			t.Errorf("got %d snapshots in use, and %d afterwards", during, len(r.Snapshots))
		}
	})
}

func TestV4_DownloadsAreCountedAndLimited(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		ctx, content := w.t.Context(), files{"a": noise(1, mib)}
		w.downloadLimit = 7 * mib / 2
		w.put("data", content)
		byTask := func() error {
			v := w.as(acme, w.task("attic", "data:/d:ro"), "data")
			testkit.NoError(w.t, v.Choose(ctx, 0))
			_, err := v.Get(ctx, &volume.Copy{Dir: w.t.TempDir()})
			return err
		}
		w.has("data", 0, content)
		w.has("data", 0, content) // the first signatures are still valid
		testkit.NoError(w.t, byTask(), byTask())
		w.cleanUpAfter(cleanUpEvery)
		w.Store = w.newServer()
		if got := testkit.Must(w.List(ctx, acme, "")); got.DownloadedBytes/mib != 3 || got.GetDownloadLimitBytes() != w.downloadLimit {
			w.t.Errorf("got %v, want 3 MiB and the limit", got)
		}
		w.refuses(byTask(), "operator can raise")
		time.Sleep(31 * 24 * time.Hour)
		testkit.NoError(w.t, byTask())
	})
}

func TestV4_ACustomerWithoutMoneyCanFetchItsFilesButNotWithoutEnd(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		content := files{"a": noise(1, mib)}
		w.quota = 5 * mib / 4
		w.put("data", content)
		for i := range 5 {
			w.Solvent = func(context.Context, ledger.Customer) (bool, error) { return i < 3, nil }
			w.has("data", 0, content)
			w.cleanUpAfter(time.Hour)
		}
		_, err := w.get("data", 0)
		w.refuses(err, "without money")
	})
}

func TestV3_AFailedPutCostsNoTaskItsSave(t *testing.T) {
	for _, last := range []joulev1.VolumeAction{joulev1.VolumeAction_VOLUME_ACTION_CLOSE, joulev1.VolumeAction_VOLUME_ACTION_SIGN} {
		inVirtualTime(t, func(w *world) {
			w.quota = 10 * mib
			v := w.as(acme, nil, "big")
			number := w.begin(v)
			testkit.Must(sign(w.t.Context(), v, putObject, volume.Object{Upload: number, Size: 7 * mib}.String()))
			testkit.Must(v.Step(w.t.Context(), &joulev1.VolumeStep{Volume: v.Name, Action: last, Upload: number}))
			testkit.NoError(w.t, w.write(w.as(acme, w.task("attic", "work:/w"), "work"), files{"a": noise(2, 5*mib)}))
		})
	}
}

func TestV3_ARunThatMovesHasRoomForItsSaves(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.quota = 5 * mib / 2
		var previous uint64
		for attempt := range byte(5) {
			task := w.task("attic", "run.1:/checkpoint:results")
			task.Job = "train"
			v := w.as(acme, task, "run.1")
			for save := range byte(3) {
				time.Sleep(10 * time.Minute)
				testkit.NoError(w.t, w.write(v, files{"model": noise(3*attempt+save, mib)}))
			}
			_, err := testkit.Must(w.load(w.t.Context(), ownerOf(acme))).Volumes[0].snapshot(previous)
			testkit.NoError(w.t, err)
			previous = v.Head.Id
			w.standings.Store(task.Lease, Gone)
		}
	})
}

func TestV4_AHostCantUseTheLimitUpNorLoseASaveToIt(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.downloadLimit = mib
		task := w.task("attic", "data:/d")
		v := w.as(acme, task, "data")
		testkit.NoError(w.t, w.write(v, files{"a": "1"}))
		for i := range uint32(10) {
			testkit.Must(sign(w.t.Context(), v, getObject, volume.Object{Upload: 1, Size: mib + i}.String()))
		}
		w.has("data", 0, files{"a": "1"})
		w.downloadLimit = 1
		testkit.NoError(w.t, w.write(w.as(acme, task, "data"), files{"a": "after a restart of hostd"}))
	})
}

func TestV2_ASleepingAppKeepsTheSnapshotsOfItsReleases(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		var releases []volume.Mounts
		for _, version := range []string{"earlier", "current", "never deployed"} {
			releases = append(releases, volume.Mounts{
				{Name: "models", Snapshot: w.put("models", files{"a": version}).Id, Path: "/models", Mode: volume.ReadOnly},
				{Name: "in.code", Snapshot: w.put("in.code", files{"a": version}).Id, Path: "/in", Mode: volume.Input}})
		}
		w.put("models", files{"a": "newest"})
		meta := map[string]string{volume.Meta: releases[1].String(), volume.KeptMeta: slices.Concat(releases[:2]...).Kept()}
		w.live = testkit.Must(volume.InUse(w.t.Context(), func(_ context.Context, key string) (map[string][]string, error) {
			return map[string][]string{"acme": {meta[key]}}, nil
		}))
		for range 30 {
			w.cleanUpAfter(24 * time.Hour)
		}
		for i, version := range []string{"earlier", "current"} {
			for _, m := range releases[i] {
				w.has(m.Name, m.Snapshot, files{"a": version})
			}
		}
		_, err := w.get("models", releases[2][0].Snapshot)
		w.refuses(err, "snapshot")
	})
}
