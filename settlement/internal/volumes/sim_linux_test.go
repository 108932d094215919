package volumes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/runjudge"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

var simulatedRuns = flag.Uint64("runs", 0, "how many seeds TestSimulatedRuns tries, in place of the usual number")

// TestSimulatedRuns checks rules R1 to R3. Random programs run on hosts that lose power, are cut off or drained, while
// hostd, the servers and the bucket fail at random steps. A seed fixes the program and the hosts' faults. The other
// faults also depend on the order of goroutines.
func TestSimulatedRuns(t *testing.T) {
	first := testseed.Get(t)
	for seed := first; seed < first+seedCount(*simulatedRuns, 30) && !t.Failed(); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			simulate(t, seed, func(s *simulation) {
				s.faultScale = pick(s.random, 0, 1, 2)
				s.writeTimeMax = pick(s.random, time.Millisecond, 5*time.Second)
				if s.random.IntN(3) == 0 {
					s.useOwnBucket()
					s.program = newProgram(s.random, 30, pick(s.random, "checkpoint/step", "out/step"))
				}
				s.checksCommits = true
				s.runToItsEnd()
			})
		})
	}
}

// simulation is one run, with a checkpoint, /out and the volumes data and work.
type simulation struct {
	*world
	hasCompressed atomic.Bool // stored has met a compressed piece
	*program
	seed    uint64
	random  *rand.Rand // only for the test's goroutine
	ctx     context.Context
	config  batchinit.Config
	servers []*Store

	faultScale                                   int
	writeTimeMax, restartTime                    time.Duration // of a write to hostd; of hostd
	hasOlderInit, hasOlderServers, clientFetches bool
	checksCommits                                bool

	tasks       sync.WaitGroup
	keptCopies  chan string
	outageUntil atomic.Int64 // of the region's bucket, in Unix nanoseconds
	outageKind  atomic.Int64 // its HTTP status; 0: it is silent
	savedStep   atomic.Int64 // the most that a host has reported or resumed from

	reportedStep    atomic.Int64 // the most that a host has reported before it was replaced
	ownBucketStatus atomic.Int64 // of the answers of the customer's bucket; 0: it works

	record *joulev1.Run
	allocs []*api.AllocationListStub
}

func simulate(t *testing.T, seed uint64, test func(*simulation)) {
	inVirtualTime(t, func(w *world) {
		ctx, stop := context.WithCancel(w.t.Context())
		s := &simulation{world: w, seed: seed, random: rand.New(rand.NewPCG(seed, 0)), ctx: ctx, keptCopies: make(chan string, 3),
			record: &joulev1.Run{}, writeTimeMax: time.Millisecond, restartTime: 3 * time.Second}
		s.program = newProgram(s.random, 30, "checkpoint/step")
		s.config = batchinit.Config{Volumes: "data:/data:rw,work:/work:rw,run.1:/checkpoint:results", VolumesEvery: between(s.random, time.Second, 15*time.Second)}
		s.config.ClientAfter06 = seed%4 != 0
		w.put("work", files{"a": "given", "array": "0000"})
		for range 2 {
			server := w.newServer()
			server.Client = func() (*bucket.Client, error) {
				return &bucket.Client{Key: w.key, Bucket: "lab", Transport: transportFunc(s.faultyBucket)}, nil
			}
			s.servers = append(s.servers, server)
		}
		defer func() {
			stop()
			s.tasks.Wait()
			time.Sleep(time.Hour) // a server's probe outlives its caller
		}()
		test(s)
	})
}

// useOwnBucket makes the run one with --checkpoint s3://… and a local --out.
func (s *simulation) useOwnBucket() {
	s.config.Volumes = "data:/data:rw,work:/work:rw,run.2.out:/out:results"
	s.config.CheckpointEvery = s.config.VolumesEvery
}

func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(random.Int64N(int64(most-least)))
}

// roll returns random numbers for one event of any goroutine.
func (s *simulation) roll(event string) *rand.Rand {
	h := fnv.New64a()
	_, _ = fmt.Fprint(h, event, time.Now().UnixNano())
	return rand.New(rand.NewPCG(s.seed, h.Sum64()))
}

func (s *simulation) strikes(dice *rand.Rand, perThousand int) bool {
	return dice.IntN(1000) < perThousand*s.faultScale
}

func (s *simulation) beginOutage(length time.Duration, status int) {
	s.outageKind.Store(int64(status))
	s.outageUntil.Store(time.Now().Add(length).UnixNano())
}

func (s *simulation) faultyBucket(r *http.Request) (*http.Response, error) {
	dice := s.roll(r.Method + r.URL.Path)
	delay := between(dice, time.Millisecond, 40*time.Millisecond)
	outage := time.Until(time.Unix(0, s.outageUntil.Load()))
	isOut := outage > 0 && strings.HasPrefix(r.URL.Path, "/lab")
	switch {
	case s.ownBucketStatus.Load() != 0 && strings.HasPrefix(r.URL.Path, "/own"):
		return answerWith(int(s.ownBucketStatus.Load())), nil
	case isOut && s.outageKind.Load() != 0:
		return answerWith(int(s.outageKind.Load())), nil
	case isOut:
		delay += outage
	case s.strikes(dice, 10):
		return answerWith(http.StatusServiceUnavailable), nil
	case s.strikes(dice, 2):
		delay = between(dice, 0, time.Minute)
	}
	machine.Sleep(r.Context(), delay)
	resp, err := s.s3.RoundTrip(r)
	if s.strikes(dice, 5) {
		return nil, errors.New("the connection was reset before the answer")
	}
	return resp, err
}

// runToItsEnd plays Nomad and a customer who retries a failed run, or sometimes stops one.
func (s *simulation) runToItsEnd() {
	s.tasks.Go(func() {
		for machine.Sleep(s.ctx, cleanUpEvery/5) {
			_ = s.servers[0].CleanUp(s.ctx) // it meets faults too
		}
	})
	var overwritten atomic.Bool
	const attemptsMax = 40
	for faults := s.random.IntN(20); len(s.allocs) < attemptsMax && !s.t.Failed(); faults-- {
		t := s.startTask()
		alloc := &api.AllocationListStub{ID: t.lease.Alloc, DesiredStatus: api.AllocDesiredStatusRun, TaskStates: map[string]*api.TaskState{"main": {StartedAt: time.Now()}}}
		s.allocs = append(s.allocs, alloc)
		hadLongOutage := time.Until(time.Unix(0, s.outageUntil.Load())) > 0
		if faults > 0 && machine.Sleep(t.ctx, between(s.random, 0, 2*s.config.VolumesEvery+8*s.writeTimeMax)) {
			t.awaitMessages(s.random.IntN(2) * s.random.IntN(40)) // a save has many, in little time
		}
		if faults > 0 && t.ctx.Err() == nil {
			hadLongOutage = s.disturb(t, alloc) || hadLongOutage
		}
		if faults <= 0 && s.random.IntN(3) == 0 {
			t.beforeEnd.Store(new(sync.OnceFunc(func() { overwritten.Store(s.putBeforeRestart(t)) })))
		}
		switch run := s.judge(t, alloc); {
		case run.State == joulev1.RunSucceeded:
			s.checkSuccess(overwritten.Load())
			return
		case run.GetExitCode() == exitKilled:
			s.wantFiles("the killed command's results", s.stored(true), t.left, "checkpoint")
			run.Retries++
		case run.HasEnded():
			s.checkLoss(t, hadLongOutage)
			if run.Cause != joulev1.RunCauseIncomplete {
				return
			}
			run.Retries++
		}
		time.Sleep(between(s.random, 0, 5*time.Second))
	}
	s.t.Errorf("the run hasn't succeeded after %d attempts", len(s.allocs))
}

// disturb brings one fault on a task, and reports whether that is an outage which it needn't outlast.
func (s *simulation) disturb(t *simTask, alloc *api.AllocationListStub) (isTooLong bool) {
	fault := pick(s.random, "power cut", "power cut", "cut off", "drain", "crash", "outage")
	s.t.Logf("%s: lease %d: %s", time.Now().Format(time.TimeOnly), t.lease.Lease, fault)
	switch fault {
	case "power cut":
		t.hasPower.Store(false)
		t.kill()
		fallthrough
	case "cut off": // its task goes on, and its host comes back beside the successor
		absence := between(s.random, 0, time.Minute)
		t.cutOffUntil.Store(time.Now().Add(absence).UnixNano())
		time.AfterFunc(absence+20*time.Second, t.kill)
		s.standings.Store(t.lease.Lease, Gone)
		alloc.ClientStatus = api.AllocClientStatusLost
	case "drain":
		s.standings.Store(t.lease.Lease, Leaving)
		t.isStopping.Store(true)
		time.AfterFunc(between(s.random, 5*time.Second, time.Minute), func() { t.end(exitKilled) })
		alloc.ClientStatus, alloc.DesiredStatus, alloc.DesiredDescription = api.AllocClientStatusComplete, api.AllocDesiredStatusStop, "alloc is being migrated"
	case "crash":
		t.mustCrash.Store(true)
	case "outage":
		length := pick(s.random, time.Minute, 20*time.Minute, 40*time.Minute)
		s.beginOutage(length, pick(s.random, 0, http.StatusForbidden, http.StatusServiceUnavailable))
		t.locked(func() { isTooLong = length > initPatience || len(t.reached) == 0 })
	}
	return isTooLong
}

// putBeforeRestart writes a volume that a task has released, and then restarts its hostd.
func (s *simulation) putBeforeRestart(t *simTask) bool {
	err := s.write(s.as(acme, nil, "data"), files{"newer": "1"}) // the release may have failed
	signal(t.restarts, struct{}{})
	return err == nil
}

// judge waits for a task's end, unless Nomad has given it up, and returns the run's record.
func (s *simulation) judge(t *simTask, alloc *api.AllocationListStub) *joulev1.Run {
	job := runjudge.Live
	if alloc.ClientStatus == "" {
		job, alloc.ClientStatus = runjudge.Dead, api.AllocClientStatusComplete
		state := alloc.TaskStates["main"]
		state.State, state.Events = "dead", []*api.TaskEvent{{Type: api.TaskTerminated, ExitCode: t.wait()}}
	} else if !t.hasPower.Load() && s.random.IntN(10) == 0 {
		job = runjudge.Withdrawn
	}
	alloc.ModifyTime = time.Now().UnixNano()
	s.record.Attempts = append(s.record.Attempts, &joulev1.RunAttempt{AllocId: alloc.ID, Retry: s.record.Retries, Files: t.lastReport()})
	runjudge.Judge(s.record, runjudge.Facts{Job: job, Allocs: s.allocs, Now: time.Now(), Detached: true, UsesBucket: true})
	return s.record
}

func (t *simTask) wait() (exit int) {
	select {
	case exit = <-t.exits:
	case <-time.After(3 * time.Hour):
		t.t.Fatalf("lease %d doesn't end", t.lease.Lease)
	}
	return exit
}

func (t *simTask) lastReport() (report *joulev1.RunFiles) {
	t.locked(func() { report = proto.CloneOf(t.report) })
	return report
}

// stored returns the files from which a task would start, or with the salvaged snapshots those that the last task has left.
func (s *simulation) stored(withSalvaged bool) files {
	c, err := s.load(s.t.Context(), ownerOf(acme))
	testkit.NoError(s.t, err)
	found, named := s.archived()
	volumes := map[string]string{"": "run.1", "data/": "data", "work/": "work"}
	if withSalvaged && s.config.CheckpointEvery > 0 {
		found, volumes[""] = files{}, "run.2.out"
	}
	for dir, name := range volumes {
		r := c.findOrAdd(name)
		newest := r.head()
		for _, snapshot := range r.Snapshots {
			isWanted := withSalvaged && snapshot.LeaseId == s.leases || slices.Contains(named, snapshot.Id)
			if isWanted && snapshot.Id > newest.GetId() {
				newest = snapshot
			}
		}
		if newest == nil {
			continue
		}
		prefix := s.dataPrefix(ownerOf(acme), r)
		for _, e := range testkit.Must(volume.Decode(s.object(prefix + newest.Manifest))).Entries {
			for _, p := range e.Pieces {
				data := s.object(prefix + p.Pack.String())[p.Offset:][:p.Length]
				if p.Length < p.Size {
					s.hasCompressed.Store(true)
					data = testkit.Must(testkit.Must(zstd.NewReader(nil)).DecodeAll(data, nil))
				}
				found[dir+e.Name] += string(data)
			}
		}
	}
	return found
}

func (s *simulation) object(name string) (data []byte) {
	testkit.Must(s.call(s.t.Context(), bucket.Request{Method: http.MethodGet, Object: name}, nil, func(resp *http.Response) (err error) {
		data, err = io.ReadAll(resp.Body)
		return err
	}))
	return data
}

func (s *simulation) wantFiles(what string, got, want files, except ...string) {
	if found := differences(got, want, except...); len(found) > 0 {
		s.t.Errorf("%s: %.2000s", what, strings.Join(found, "; "))
	}
}

// checkMoment wants the files of one step, which is no older than what was saved.
func (s *simulation) checkMoment(what string, found files) {
	step, err := strconv.ParseInt(found[s.stepFile], 10, 64)
	saved := s.savedStep.Swap(step)
	if s.config.CheckpointEvery > 0 { // the archives of lost hosts can arrive in any order
		saved = s.reportedStep.Load()
	}
	if step < saved || err != nil && found[s.stepFile] != "" {
		s.t.Errorf("%s has the checkpoint %q, but step %d was saved", what, found[s.stepFile], saved)
	}
	if step > 0 { // otherwise the program starts from the beginning
		s.wantFiles(fmt.Sprint(what, " at step ", step), found, s.states[step])
	}
}

func (s *simulation) checkSuccess(isDataOverwritten bool) {
	var except []string
	if isDataOverwritten {
		s.has("data", 0, files{"newer": "1"})
		except = []string{"data"}
	}
	s.wantFiles("the results", s.stored(false), s.states[len(s.states)-1], except...)
	s.wantPromoted()
	if told := s.record.Files; !told.GetComplete() || told.GetWritesLost() {
		s.t.Errorf("the record of a success says %v", told)
	}
}

// checkLoss wants a reason for a run's failure, and the truth in its record.
func (s *simulation) checkLoss(t *simTask, hadLongOutage bool) {
	if s.record.Cause == joulev1.RunCauseIncomplete && !hadLongOutage {
		s.t.Errorf("lease %d has given its files up too soon", t.lease.Lease)
	}
	stored, hasWritten := s.stored(false), false
	s.checkMoment("the bucket", stored)
	t.locked(func() { _, hasWritten = t.reached[int(s.savedStep.Load())+1] })
	if hasWritten && !s.record.Files.GetWritesLost() {
		s.t.Errorf("writes after step %s are lost, but the record says %v", stored[s.stepFile], s.record.Files)
	}
}
