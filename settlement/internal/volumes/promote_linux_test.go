package volumes

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/testkit"
)

// archived returns the files of the newest archives in the customer's bucket, and the snapshots that they name.
func (s *simulation) archived() (found files, named []uint64) {
	own := &Store{Client: func() (*bucket.Client, error) { return &bucket.Client{Key: s.key, Bucket: "own", Transport: s.s3}, nil }}
	found = files{}
	read := func(name, dir string) (comment string) {
		testkit.Must(own.call(s.t.Context(), bucket.Request{Method: http.MethodGet, Object: "ckpt/" + name}, nil, func(resp *http.Response) error {
			zipped := testkit.Must(gzip.NewReader(resp.Body))
			comment = zipped.Comment
			for _, number := range regexp.MustCompile(`\d+`).FindAllString(zipped.Name, -1) {
				named = append(named, testkit.Must(strconv.ParseUint(number, 10, 64)))
			}
			return readArchive(tar.NewReader(zipped), dir, found)
		}))
		return comment
	}
	newest := ""
	testkit.NoError(s.t, own.list(s.t.Context(), "ckpt/", func(o bucket.Object) error {
		if bucket.IsCheckpoint(o.Key) {
			newest = max(newest, o.Key)
		}
		return nil
	}))
	if newest == "" {
		return found, nil
	}
	if slot, _, _ := strings.Cut(read(newest, "checkpoint/"), " "); slot != "" {
		read(bucket.SavedOutName(newest, slot), "out/")
	}
	return found, named
}

func readArchive(archive *tar.Reader, dir string, into files) error {
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if h.Typeflag == tar.TypeReg {
			into[dir+h.Name] = string(testkit.Must(io.ReadAll(archive)))
		}
	}
}

// wantPromoted wants the snapshots that the archives name to be visible to every reader.
func (s *simulation) wantPromoted() {
	_, named := s.archived()
	for _, name := range []string{"data", "work"} {
		for _, snapshot := range testkit.Must(s.List(s.ctx, acme, name)).Volumes[0].Snapshots {
			if snapshot.Salvaged && slices.Contains(named, snapshot.Id) {
				s.t.Errorf("%s@%d still waits for its promotion", name, snapshot.Id)
			}
		}
	}
}

// withTwoBuckets simulates a short program whose steps all change /out and a volume.
func withTwoBuckets(t *testing.T, stepFile string, test func(*simulation)) {
	simulate(t, 1, func(s *simulation) {
		s.config.VolumesEvery = 6 * time.Second
		s.useOwnBucket()
		s.program = &program{stepFile: stepFile, steps: [][]operation{nil}, states: []files{{}}}
		for step := 1; step <= 16; step++ {
			text := fmt.Sprint(step)
			s.steps = append(s.steps, []operation{{"overwrite", stepFile, text}, {"overwrite", "out/a", text}, {"overwrite", "work/a", text}})
			s.states = append(s.states, files{stepFile: text, "out/a": text, "work/a": text, "checkpoint/begun": "1"})
		}
		s.steps[1] = append(s.steps[1], operation{"overwrite", "checkpoint/begun", "1"})
		test(s)
	})
}

// awaitArchives returns when so many more archives have arrived, and hostd doesn't know of the last one yet.
func (t *simTask) awaitArchives(count int) {
	for count > 0 {
		select {
		case message := <-t.messages:
			if message == archiveArrived {
				count--
			}
		case <-t.ctx.Done():
			t.t.Fatalf("the task has ended, and %d archives are missing", count)
		}
	}
}

func TestR1_ACheckpointInTheCustomersBucketDecidesItsVolumes(t *testing.T) {
	testkit.Slow(t)
	for _, stepFile := range []string{"checkpoint/step", "out/step"} {
		for archives := 1; archives <= 4; archives++ {
			t.Run(fmt.Sprint(stepFile, " ", archives), func(t *testing.T) {
				withTwoBuckets(t, stepFile, func(s *simulation) {
					lost := s.startTask()
					lost.awaitArchives(archives)
					lost.end(exitKilled)
					s.cleanUpAfter(2 * keep)
					s.startTask().wantSuccess()
					s.wantPromoted()
				})
			})
		}
	}
}

func TestR1_ARestartedHostdKeepsThePairOfArchivesThatHasArrived(t *testing.T) {
	withTwoBuckets(t, "checkpoint/step", func(s *simulation) {
		lost := s.startTask()
		lost.awaitArchives(4)
		signal(lost.restarts, struct{}{})
		lost.awaitArchives(1)
		lost.end(exitKilled)
		s.startTask().wantSuccess()
	})
}

func TestR1_APromotionCantUndoANewerSnapshot(t *testing.T) {
	for name, change := range map[string]func(*simulation){
		"a put": func(s *simulation) { s.put("work", files{"a": "newer"}) },
		"another run": func(s *simulation) {
			next := s.as(acme, s.task("cellar", "work:/work"), "work")
			testkit.NoError(s.t, s.write(next, files{"a": "newer"}), next.Close(s.ctx))
		},
	} {
		withTwoBuckets(t, "checkpoint/step", func(s *simulation) {
			lost := s.startTask()
			lost.awaitArchives(4)
			lost.end(exitKilled)
			_, named := s.archived()
			for _, task := range []*Task{lost.lease, s.task("cellar", "work:/work")} {
				s.refuses(s.as(acme, task, "work").Promote(s.ctx, named), "isn't the writer")
			}
			testkit.NoError(s.t, s.as(acme, s.task("cellar", "work:/work:ro"), "work").Promote(s.ctx, named))
			change(s)
			next, work := s.startTask(), slices.Max(named)
			if exit := next.wait(); exit != batchinit.ExitIncomplete || !next.hasSaid(fmt.Sprint("joule volume rollback work ", work)) {
				s.t.Errorf("%s: got exit code %d, or no remedy", name, exit)
			}
			s.has("work", 0, files{"a": "newer"})
			testkit.Must(s.RollBack(s.ctx, acme, "work", work))
			s.startTask().wantSuccess()
		})
	}
}

func TestR3_VolumesOutliveAFailureOfTheCustomersBucket(t *testing.T) {
	for _, status := range []int64{http.StatusForbidden, http.StatusServiceUnavailable} {
		for _, archives := range []int{3, 4} { // within a save, and after it
			withTwoBuckets(t, "checkpoint/step", func(s *simulation) {
				s.config.Volumes, s.config.BucketOut = "data:/data:rw,work:/work:rw", true
				s.quota = mib + mib/2 // for one copy of this file
				large := operation{"overwrite", "work/large", noise(1, mib)}
				s.steps[8] = append(s.steps[8], large)
				for _, state := range s.states[8:] {
					large.applyTo(state)
				}
				task := s.startTask()
				task.awaitArchives(archives)
				s.ownBucketStatus.Store(status)
				if exit := task.wait(); exit != batchinit.ExitIncomplete || !task.hasSaid(" work@") {
					s.t.Errorf("%d: got exit code %d, or the log names no snapshot", status, exit)
				}
				if found := differences(s.stored(true), task.left, "checkpoint", "out"); len(found) > 0 {
					s.t.Errorf("%d: the salvaged snapshots: %.100q", status, found)
				}
				s.checkMoment("the bucket", s.stored(false))
			})
		}
	}
}

func TestARunResumesAtServersThatWereRolledBack(t *testing.T) {
	withTwoBuckets(t, "checkpoint/step", func(s *simulation) {
		lost := s.startTask()
		lost.awaitArchives(3)
		lost.end(exitKilled)
		lost.workers.Wait()
		s.hasOlderServers = true
		s.startTask().wantSuccess()
	})
}

// Its predecessor's last archive may arrive late, and change a volume that the lease has left alone.
func TestR1_ALeasesFirstArchiveNamesEveryVolume(t *testing.T) {
	withTwoBuckets(t, "checkpoint/step", func(s *simulation) {
		for range 2 {
			task := s.startTask()
			task.awaitArchives(2)
			task.end(exitKilled)
			_, named := s.archived()
			if named = slices.Compact(slices.Sorted(slices.Values(named))); len(named) != 2 {
				s.t.Errorf("lease %d names the snapshots %v", task.lease.Lease, named)
			}
		}
	})
}

func TestR3_ARestartedHostdPromotesAfterALongOutage(t *testing.T) {
	withTwoBuckets(t, "checkpoint/step", func(s *simulation) {
		s.config.VolumesEvery = time.Hour // so the first save is the last
		task := s.startTask()
		task.awaitArchives(2)
		signal(task.restarts, struct{}{})
		s.beginOutage(25*time.Minute, http.StatusServiceUnavailable)
		task.wantSuccess()
	})
}

func TestR3_AStoppedTasksVolumesDontWaitForTheCustomersBucket(t *testing.T) {
	withTwoBuckets(t, "checkpoint/step", func(s *simulation) {
		task := s.startTask()
		task.awaitArchives(3)
		s.ownBucketStatus.Store(http.StatusServiceUnavailable)
		time.Sleep(10 * time.Second)
		task.isStopping.Store(true)
		time.Sleep(17 * time.Second)
		task.end(exitKilled)
		task.workers.Wait()
		s.wantFiles("the salvaged snapshots", s.stored(true), task.left, "checkpoint")
	})
}

// A lost host's first archive may still arrive, and its snapshots must then be the newest.
func TestR1_AKilledCommandWithoutAnArchiveLeavesTheNewestSnapshot(t *testing.T) {
	withTwoBuckets(t, "checkpoint/step", func(s *simulation) {
		s.config.VolumesEvery = time.Hour
		task := s.startTask()
		task.mustCrash.Store(true)
		task.wait()
		s.has("work", 0, files{"a": "given", "array": "0000"})
		s.wantFiles("the salvaged snapshots", s.stored(true), task.left, "checkpoint")
		if !task.hasSaid(" work@") {
			s.t.Error("the log names no snapshot")
		}
	})
}

func TestR3_ResultsGetASecondTryAfterTheVolumes(t *testing.T) {
	simulate(t, 1, func(s *simulation) {
		s.config = batchinit.Config{Volumes: "work:/work:rw", VolumesEvery: time.Hour, BucketOut: true}
		s.steps[1] = append(s.steps[1], operation{"overwrite", "out/model", "x"})
		s.steps[9] = append(s.steps[9], operation{"overwrite", "work/late", "x"})
		task := s.startTask()
		time.Sleep(5 * time.Second)
		s.beginOutage(5*time.Minute, http.StatusForbidden)
		s.ownBucketStatus.Store(http.StatusForbidden)
		time.AfterFunc(4*time.Minute, func() { s.ownBucketStatus.Store(0) })
		if exit := task.wait(); exit != 0 {
			s.t.Errorf("got exit code %d, and the log %q", exit, task.said)
		}
	})
}
