package volumes

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// These tests give the simulation one chosen fault each.

var outageKinds = []int{0, http.StatusForbidden, http.StatusServiceUnavailable}

func (t *simTask) hasSaid(text string) (found bool) {
	t.locked(func() {
		found = slices.ContainsFunc(t.said, func(line string) bool { return strings.Contains(line, text) })
	})
	return found
}

func (t *simTask) wantSuccess(except ...string) {
	t.t.Helper()
	if exit := t.wait(); exit != 0 || !t.lastReport().GetComplete() {
		t.t.Fatalf("got exit code %d and the report %v", exit, t.lastReport())
	}
	t.wantFiles("the results", t.stored(false), t.states[len(t.states)-1], except...)
}

// duringEachOutage starts a task, and then makes the bucket fail for the host alone, or for the servers too.
func duringEachOutage(t *testing.T, length, saveEvery time.Duration, test func(*simTask)) {
	for _, status := range outageKinds {
		for _, who := range []string{"host", "all"} {
			t.Run(fmt.Sprint(status, " for ", who), func(t *testing.T) {
				simulate(t, 1, func(s *simulation) {
					s.config.VolumesEvery = saveEvery
					if who == "host" {
						s.servers = []*Store{s.Store}
					}
					task := s.startTask()
					time.Sleep(5 * time.Second)
					s.beginOutage(length, status)
					test(task)
				})
			})
		}
	}
}

func TestR3_AFailingSaveIsInTheLogWithinAMinute(t *testing.T) {
	duringEachOutage(t, time.Hour, 2*time.Second, func(task *simTask) {
		time.Sleep(time.Minute)
		if !task.hasSaid("region's bucket") || !strings.Contains(task.lastReport().GetDetail(), "region's bucket") {
			task.t.Errorf("the log or the report %v doesn't name the bucket", task.lastReport())
		}
	})
}

func TestR3_AHostDeliversForAsLongAsItsTaskLives(t *testing.T) {
	testkit.Slow(t)
	for _, saveEvery := range []time.Duration{time.Second, time.Hour} {
		duringEachOutage(t, initPatience-time.Minute, saveEvery, func(task *simTask) {
			task.wantSuccess()
			waited := time.Since(task.reached[len(task.steps)-1])
			reported := time.Duration(task.lastReport().BucketWaitMs) * time.Millisecond
			if reported > waited || reported < waited-time.Minute {
				task.t.Errorf("it has waited for %v, and reports %v", waited, reported)
			}
		})
	}
}

func TestR3_AnOutageBesideARunningCommandIsNoWait(t *testing.T) {
	testkit.Slow(t)
	duringEachOutage(t, 15*time.Second, time.Second, func(task *simTask) {
		task.wantSuccess()
		if report := task.lastReport(); report.BucketWaitMs != 0 {
			task.t.Errorf("got %v", report)
		}
	})
}

func TestR3_ResultsOutliveASleepingClient(t *testing.T) {
	for _, clientFetches := range []bool{false, true} {
		simulate(t, 1, func(s *simulation) {
			s.config, s.clientFetches = batchinit.Config{AwaitRelease: true, RescueVolume: "run.1:/checkpoint:results"}, clientFetches
			if !clientFetches {
				s.startTask().wantSuccess("data", "work")
				return
			}
			s.beginOutage(time.Hour, 0)
			s.startTask().wantSuccess(programDirs...)
		})
	}
}

func TestR3_AStoppedTaskDoesNotWaitForASleepingClient(t *testing.T) {
	for name, stopAfter := range map[string]time.Duration{"while the command runs": 10 * time.Second, "after its end": 2 * time.Minute} {
		simulate(t, 1, func(s *simulation) {
			s.config = batchinit.Config{AwaitRelease: true, RescueVolume: "run.1:/checkpoint:results"}
			task := s.startTask()
			time.Sleep(stopAfter)
			s.standings.Store(task.lease.Lease, Leaving)
			task.isStopping.Store(true)
			time.AfterFunc(17*time.Second, func() { task.end(exitKilled) })
			task.wait()
			task.workers.Wait()
			s.wantFiles(name, s.stored(false), task.left, "data", "work")
		})
	}
}

func TestR3_AStoppedTasksClientNeedsNoBucket(t *testing.T) {
	simulate(t, 1, func(s *simulation) {
		s.config, s.clientFetches = batchinit.Config{AwaitRelease: true, RescueVolume: "run.1:/checkpoint:results"}, true
		s.beginOutage(time.Hour, 0)
		task := s.startTask()
		time.Sleep(10 * time.Second)
		task.isStopping.Store(true)
		time.AfterFunc(30*time.Second, func() { task.end(exitKilled) })
		task.wantSuccess(programDirs...)
	})
}

func TestR3_TheLogNamesSalvagedSnapshots(t *testing.T) {
	simulate(t, 1, func(s *simulation) {
		s.config.VolumesEvery = time.Second
		for i := range s.steps {
			s.steps[i] = append(s.steps[i], operation{"append", "work/log", "x"})
		}
		task := s.startTask()
		time.Sleep(15 * time.Second)
		task.mustCrash.Store(true)
		task.wait()
		snapshots := testkit.Must(s.List(s.ctx, acme, "work")).Volumes[0].Snapshots
		salvaged := snapshots[slices.IndexFunc(snapshots, (*joulev1.VolumeSnapshot).GetSalvaged)]
		if name := fmt.Sprint("work@", salvaged.Id); !task.hasSaid(name) || !strings.Contains(task.lastReport().Detail, name) {
			s.t.Errorf("the log or the report %v doesn't name %s", task.lastReport(), name)
		}
		testkit.Must(s.RollBack(s.ctx, acme, "work", salvaged.Id))
		s.wantFiles("after a rollback", s.stored(false), task.left, "checkpoint", "out", "data")
	})
}

func TestTasksAndServersOfRelease06StillSave(t *testing.T) {
	testkit.Slow(t)
	for _, isInit := range []bool{true, false} {
		for _, hasOwnBucket := range []bool{false, true} {
			simulate(t, 1, func(s *simulation) {
				s.hasOlderInit, s.hasOlderServers = isInit, !isInit
				if hasOwnBucket {
					s.useOwnBucket()
				}
				task := s.startTask()
				time.Sleep(time.Minute)
				if s.stored(false)[s.stepFile] == "" {
					s.t.Error("the running command has no checkpoint")
				}
				task.wantSuccess()
			})
		}
	}
}

// The init of release 0.6 can't take archives and volumes in one pause.
// A command that resumes can repeat a step, but it never makes up for a missing one.
func TestR1_ACheckpointOfRelease06IsNeverAheadOfItsVolumes(t *testing.T) {
	simulate(t, 1, func(s *simulation) {
		s.hasOlderInit = true
		s.useOwnBucket()
		for step := range s.steps {
			s.steps[step] = append(s.steps[step], operation{"overwrite", "data/progress", fmt.Sprint(step)})
		}
		task := s.startTask()
		for saved := 0; saved < len(s.steps)/2; {
			if <-task.messages != archiveArrived {
				continue
			}
			stored := s.stored(false)
			saved, _ = strconv.Atoi(stored[s.stepFile]) // 0 before the first save
			inVolume, _ := strconv.Atoi(stored["data/progress"])
			if inVolume < saved {
				s.t.Fatalf("the checkpoint has step %d, but the volume only step %d", saved, inVolume)
			}
		}
	})
}

// A hostd of release 0.6 forgets at a restart that it has released its volume.
func TestR1_AFormerWriterCantUndoANewerSnapshot(t *testing.T) {
	for name, change := range map[string]func(w *world, first uint64){
		"a put":      func(w *world, _ uint64) { w.put("work", files{"a": "newer"}) },
		"a rollback": func(w *world, first uint64) { testkit.Must(w.RollBack(w.t.Context(), acme, "work", first)) },
		"another run": func(w *world, _ uint64) {
			next := w.as(acme, w.task("cellar", "work:/work"), "work")
			testkit.NoError(w.t, w.write(next, files{"a": "newer"}), next.Close(w.t.Context()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(w *world) {
				first := w.put("work", files{"a": "first"})
				former := w.as(acme, w.task("attic", "work:/work"), "work")
				for range 2 { // it may come back while nothing has changed
					testkit.NoError(w.t, w.write(former, files{"a": "older"}), former.Close(w.t.Context()))
				}
				change(w, first.Id)
				w.refuses(w.write(former, files{"a": "older"}), "has got a newer snapshot")
			})
		})
	}
}

func TestAJointCommitReachesOnlyTheJobsVolumes(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		secret := w.put("secret", files{"a": "1"})
		step := &joulev1.VolumeStep{Action: joulev1.VolumeAction_VOLUME_ACTION_COMMIT_ALL, Volume: "work",
			Commits: []*joulev1.VolumeStep{{Volume: "secret", Upload: secret.Id, Manifest: secret.Manifest}}}
		_, err := w.Step(w.t.Context(), acme, w.task("attic", "work:/work"), step)
		w.refuses(err, `doesn't mount volume "secret"`)
	})
}

func TestR1_AVolumeWaitsForAnotherOnesLongUpload(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		task := w.task("attic", "small:/small,large:/large")
		small := w.as(acme, task, "small")
		testkit.NoError(w.t, small.Begin(w.t.Context()))
		for i := range 3 {
			testkit.NoError(w.t, w.write(w.as(acme, task, "large"), files{"a": fmt.Sprint(i)}))
			w.cleanUpAfter(uploadIdleMax / 2)
		}
		testkit.NoError(w.t, small.Upload(w.t.Context(), sending(w.dirWith(files{"a": "1"}))))
	})
}

func TestR3_ResultsForTheCustomersBucketNeedNoOtherOne(t *testing.T) {
	simulate(t, 1, func(s *simulation) {
		s.config = batchinit.Config{Volumes: "work:/work:rw", VolumesEvery: time.Second, BucketOut: true}
		s.steps[1] = append(s.steps[1], operation{"overwrite", "out/model", "x"})
		s.steps[9] = append(s.steps[9], operation{"overwrite", "work/late", "x"})
		task := s.startTask()
		time.Sleep(5 * time.Second)
		s.beginOutage(time.Hour, http.StatusServiceUnavailable)
		if exit := task.wait(); exit != batchinit.ExitIncomplete {
			s.t.Errorf("got exit code %d", exit)
		}
		own := &bucket.Client{Key: s.key, Bucket: "own", Transport: s.s3}
		testkit.NoError(s.t, own.Call(s.ctx, bucket.Request{Method: http.MethodGet, Object: "out/model"}, nil, nil))
	})
}

// A job can send data that the bucket refuses, and claim that its command has ended.
func TestR3_RefusedDataEarnsNoRefundAndFillsNoQuota(t *testing.T) {
	simulate(t, 1, func(s *simulation) {
		s.config, s.servers = batchinit.Config{Volumes: "run.1:/checkpoint:results", VolumesEvery: time.Hour}, []*Store{s.Store}
		task := s.startTask()
		time.Sleep(5 * time.Second)
		s.beginOutage(time.Hour, http.StatusBadRequest)
		task.wait()
		if counted, _ := s.used(); task.lastReport().BucketWaitMs != 0 || counted > 40*objectBytesMin {
			s.t.Errorf("got %v, and %d bytes against the quota", task.lastReport(), counted)
		}
	})
}

func TestR3_TheRecordSaysThatAFirstCheckpointWasDropped(t *testing.T) {
	simulate(t, 1, func(s *simulation) {
		task := s.startTask()
		task.mustCrash.Store(true)
		task.wait()
		if report := task.lastReport(); !strings.Contains(report.Detail, "no checkpoint was saved") {
			s.t.Errorf("got %v", report)
		}
	})
}

func TestR1_AVolumeIsNotAheadOfADroppedFirstCheckpoint(t *testing.T) {
	simulate(t, 1, func(s *simulation) {
		s.config.VolumesEvery = time.Hour
		s.steps[1] = append(s.steps[1], operation{"overwrite", "work/a", "x"}, operation{"overwrite", "checkpoint/model", "x"})
		task := s.startTask()
		time.Sleep(5 * time.Second)
		task.mustCrash.Store(true)
		task.wait()
		s.has("work", 0, files{"a": "given", "array": "0000"})
		s.wantFiles("the salvaged snapshots", s.stored(true), task.left, "checkpoint")
		if detail := task.lastReport().Detail; !strings.HasPrefix(detail, "no checkpoint was saved") || !strings.Contains(detail, "work@") {
			s.t.Errorf("the record says %q", detail)
		}
		if at := task.lastReport().SavedUnixMs; at != 0 {
			s.t.Errorf("the record claims a whole save at %d", at)
		}
	})
}

func TestAClientOfRelease06CanReadItsRunsResults(t *testing.T) {
	testkit.Slow(t)
	for _, isNew := range []bool{true, false} {
		simulate(t, 1, func(s *simulation) {
			s.config.ClientAfter06 = isNew
			s.steps[1] = append(s.steps[1], operation{"overwrite", "out/text", strings.Repeat("x", 1000)})
			exit := s.startTask().wait()
			if s.stored(false)["out/text"] == "" || s.hasCompressed.Load() != isNew {
				s.t.Errorf("a new client: %t; got exit code %d, and compressed: %t", isNew, exit, s.hasCompressed.Load())
			}
		})
	}
}

// A host is lost with a file that another one then saves. Back on the first host, the program deletes it.
func TestR2_AFileThatAWarmHostDeletesStaysDeleted(t *testing.T) {
	simulate(t, 1, func(s *simulation) {
		last := len(s.steps) - 1
		changes := map[int][]operation{1: {{"append", "data/item", "1"}}, last: {{"delete", "data/item", ""}}}
		for step := 1; step <= last; step++ {
			s.steps[step] = append(changes[step], operation{"overwrite", s.stepFile, fmt.Sprint(step)})
			s.states[step] = maps.Clone(s.states[step-1])
			for _, o := range s.steps[step] {
				o.applyTo(s.states[step])
			}
		}
		loseHost := func(saveEvery time.Duration) (copies string) {
			s.config.VolumesEvery = saveEvery
			task := s.startTask()
			time.Sleep(30 * time.Second)
			task.end(exitKilled)
			return <-s.keptCopies
		}
		first := loseHost(time.Hour)
		loseHost(time.Second)
		for range cap(s.keptCopies) { // so that the next task is sure to take them
			s.keptCopies <- first
		}
		s.config.VolumesEvery = time.Hour
		s.startTask().wantSuccess()
	})
}

func TestV3_ATaskThatIsStoppedWhileItWaitsForRoomSavesItsLastFiles(t *testing.T) {
	testkit.Slow(t)
	simulate(t, 1, func(s *simulation) {
		s.quota, s.config.VolumesEvery = 128<<10, time.Second
		s.program = newProgram(s.random, 90, "checkpoint/step")
		task := s.startTask()
		for !task.hasSaid("the quota is full") {
			if task.hasEnded.Load() {
				s.t.Fatal("no save has waited for room")
			}
			time.Sleep(time.Second)
		}
		task.isStopping.Store(true)
		time.AfterFunc(17*time.Second, func() { task.end(exitKilled) })
		task.wait()
		task.workers.Wait()
		s.wantFiles("the last save", s.stored(false), task.left)
	})
}

// Release 0.6 neither reads nor stores salvaged snapshots.
func TestR3_Release06GetsTheResultsOfACommandKilledBeforeItsFirstCheckpoint(t *testing.T) {
	for _, old := range []string{"client", "servers"} {
		t.Run(old, func(t *testing.T) {
			simulate(t, 1, func(s *simulation) {
				s.config.ClientAfter06, s.hasOlderServers = old != "client", old == "servers"
				s.config.VolumesEvery = time.Hour
				s.steps[1] = append(s.steps[1], operation{"overwrite", "out/text", "x"})
				task := s.startTask()
				time.Sleep(5 * time.Second)
				task.mustCrash.Store(true)
				exit := task.wait()
				if s.stored(false)["out/text"] == "" {
					s.t.Errorf("old %s: no results; exit code %d, and the record says %q", old, exit, task.lastReport().Detail)
				}
			})
		})
	}
}

func TestR3_EveryRouteReportsADroppedCheckpoint(t *testing.T) {
	for route, config := range map[string]batchinit.Config{
		"detached": {Volumes: "run.1:/checkpoint:results", VolumesEvery: time.Second},
		"attached": {AwaitRelease: true, RescueVolume: "run.1:/checkpoint:results"},
		"s3":       {CheckpointEvery: time.Second},
	} {
		simulate(t, 1, func(s *simulation) {
			s.config, s.clientFetches = config, config.AwaitRelease
			task := s.startTask()
			time.Sleep(5 * time.Second)
			task.mustCrash.Store(true)
			task.wait()
			if report := task.lastReport(); !report.GetComplete() || !report.GetWritesLost() {
				s.t.Errorf("%s: got %v", route, report)
			}
		})
	}
}
