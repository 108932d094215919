package volumes

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/testdata/hosttransfer"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	exitKilled     = 137
	archiveArrived = "the bucket's answer to a complete archive"
	// initPatience is how long a task's init waits for a transfer that makes no progress.
	initPatience = 30 * time.Minute
)

// simTask is one attempt of a run: hostd's real transfers, the init's real requests, and the program.
// It stands in for the init's main process, which needs a container.
type simTask struct {
	*simulation
	lease   *Task
	init    batchinit.Files
	process process
	grant   bucket.Grant

	ctx       context.Context // ends with the task, or with its host's power
	kill      context.CancelFunc
	workers   sync.WaitGroup
	loaded    chan struct{}
	exits     chan int
	idle      *time.Timer
	restarts  chan struct{}          // kills hostd
	messages  chan string            // names those between hostd and other parties
	beforeEnd atomic.Pointer[func()] // is called before hostd's last message

	hasEnded, isStopping, mustCrash, hasPower atomic.Bool
	cutOffUntil                               atomic.Int64 // in Unix nanoseconds
	idlePolls                                 atomic.Int64
	exit                                      int   // the command's
	left                                      files // at its end

	mu      sync.Mutex
	report  *joulev1.RunFiles
	said    []string
	reached map[int]time.Time // when each step was done
}

// startTask runs an attempt on a host that may have kept its working copies.
func (s *simulation) startTask() *simTask {
	root := s.t.TempDir()
	t := &simTask{simulation: s, lease: s.task("attic", s.config.Volumes),
		init: batchinit.Files{Root: root, TaskDir: root}, reached: map[int]time.Time{},
		loaded: make(chan struct{}, 1), exits: make(chan int, 1), restarts: make(chan struct{}, 1), messages: make(chan string)}
	t.lease.Rescue = testkit.Must(volume.ParseMounts(s.config.RescueVolume))
	t.grant = bucket.Grant{Areas: testkit.Must(bucket.AreasOf(map[string]string{"joule_bucket_checkpoint": "s3://own/ckpt", "joule_bucket_out": "s3://own/out"})),
		OwnCheckpoint: bucket.CheckpointName(time.Now(), t.lease.Lease)}
	if len(s.keptCopies) > s.random.IntN(3) {
		testkit.NoError(s.t, os.Rename(<-s.keptCopies, root+"/.joule"))
	}
	t.process = process{t: s.t, dirs: map[string]string{"checkpoint": root + "/checkpoint", "out": root + "/out"}}
	for _, name := range []string{"data", "work"} {
		t.process.dirs[name] = filepath.Join(root, volume.Mount{Name: name, Mode: volume.ReadWrite}.WorkDir(), volume.FilesDir)
	}
	for _, dir := range t.process.dirs {
		testkit.NoError(s.t, os.MkdirAll(dir, 0o755))
	}
	t.ctx, t.kill = context.WithCancel(s.ctx)
	t.hasPower.Store(true)
	t.idle = time.AfterFunc(initPatience, func() {
		if t.hasEnded.Load() {
			t.end(batchinit.ExitIncomplete)
		}
	})
	t.workers.Go(t.runHostd)
	t.workers.Go(t.runCommand)
	s.tasks.Go(func() {
		t.workers.Wait()
		t.idle.Stop()
		t.leaveCopies()
	})
	return t
}

func signal[T any](to chan T, value T) {
	select {
	case to <- value:
	default:
	}
}

func (t *simTask) end(exit int) {
	t.standings.Store(t.lease.Lease, Gone)
	signal(t.exits, exit)
	t.kill()
}

// leaveCopies gives the working copies to a later task. A power cut loses the data of some files.
func (t *simTask) leaveCopies() {
	for name, text := range readDirs(t.t, t.process.dirs) {
		if !t.hasPower.Load() && t.roll(name).IntN(4) == 0 {
			testkit.WriteFile(t.t, t.process.path(name), string(make([]byte, len(text))))
		}
	}
	signal(t.keptCopies, t.init.Root+"/.joule")
}

func (t *simTask) runCommand() {
	select {
	case <-t.loaded:
	case <-t.ctx.Done():
		return
	}
	ending := `{"Succeeded": true}`
	for step := t.resume() + 1; step < len(t.steps); step++ {
		// No other event has the same nanosecond, so a step never falls into a pause.
		if !machine.Sleep(t.ctx, between(t.roll("step"), 100*time.Millisecond, 6*time.Second)) || t.isStopping.Load() {
			ending = `{}`
			break
		}
		for _, o := range t.steps[step] {
			t.process.do(o)
		}
		if t.mustCrash.Load() {
			t.tearCheckpoint()
			ending, t.exit = `{"Torn": "the command was killed"}`, exitKilled
			break
		}
		t.locked(func() { t.reached[step] = time.Now() })
	}
	t.process.unmap()
	t.left = readDirs(t.t, t.process.dirs)
	testkit.WriteFile(t.t, t.init.TaskDir+"/.joule-ending", ending)
	t.idle.Reset(initPatience)
	t.hasEnded.Store(true)
}

func (t *simTask) locked(do func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	do()
}

// resume checks rules R1 and R2, and returns the last step that is done.
func (t *simTask) resume() int {
	found := readDirs(t.t, t.process.dirs)
	step, _ := strconv.Atoi(found[t.stepFile])
	if t.standing(t.lease.Lease) == Running { // any other task may have loaded beside its successor
		t.checkMoment(fmt.Sprint("lease ", t.lease.Lease), found)
	} else if len(differences(found, t.states[step])) > 0 {
		return len(t.steps)
	}
	if step == 0 {
		t.process.reset(t.states[0])
	} else {
		testkit.WriteFile(t.t, t.init.TaskDir+"/.joule-copies", `{"Files": {"/checkpoint/step": {}}}`)
	}
	return step
}

func (t *simTask) tearCheckpoint() {
	testkit.NoError(t.t, os.RemoveAll(t.process.dirs["checkpoint"]), os.Mkdir(t.process.dirs["checkpoint"], 0o755))
	if t.roll("tear").IntN(2) == 0 {
		t.process.do(operation{"overwrite", "checkpoint/step", "half"})
	}
}

func (t *simTask) runHostd() {
	for t.ctx.Err() == nil {
		run := &hosttransfer.Run{ID: "run", Config: t.config, StateFile: t.init.Root + "/transfer.json", Log: slog.New(slog.DiscardHandler),
			Ended: t.hasEnded.Load, Stopping: t.isStopping.Load, Request: t.request, Converse: t.request, VolumeStep: t.volumeStep, Sign: t.sign,
			Transport: func(*x509.CertPool) http.RoundTripper { return t }}
		ctx, kill := context.WithCancel(t.ctx)
		t.workers.Go(func() { run.Do(ctx) })
		select {
		case <-t.restarts:
		case <-ctx.Done():
		}
		kill()
		machine.Sleep(t.ctx, t.restartTime)
	}
}

// pass delays a message between hostd and another party, and may kill hostd meanwhile.
func (t *simTask) pass(ctx context.Context, what string) error {
	signal(t.messages, what)
	dice := t.roll(what)
	if t.strikes(dice, 4) {
		signal(t.restarts, struct{}{})
	}
	machine.Sleep(ctx, between(dice, time.Millisecond, 50*time.Millisecond))
	return context.Cause(ctx)
}

// awaitMessages returns when so many more messages are on their way, or the task has ended.
func (t *simTask) awaitMessages(count int) {
	for range count {
		select {
		case <-t.messages:
			time.Sleep(time.Nanosecond) // messages of one instant count once, whatever their order
		case <-t.ctx.Done():
		}
	}
}

// travel is pass for the network, from which the host may be cut off.
func (t *simTask) travel(ctx context.Context, what string) error {
	machine.Sleep(ctx, time.Until(time.Unix(0, t.cutOffUntil.Load())))
	return t.pass(ctx, what)
}

func (t *simTask) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := t.travel(r.Context(), r.URL.Path); err != nil {
		return nil, err
	}
	resp, err := t.faultyBucket(r)
	if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") {
		if err := t.travel(r.Context(), archiveArrived); err != nil {
			return nil, err
		}
	}
	return resp, err
}

func (t *simTask) sign(ctx context.Context, encoded []byte) (*joulev1.SignBucketRequestsResponse, error) {
	var wanted joulev1.BucketRequests
	testkit.NoError(t.t, proto.Unmarshal(encoded, &wanted))
	resp := &joulev1.SignBucketRequestsResponse{}
	for _, r := range wanted.Requests {
		resp.Requests = append(resp.Requests, testkit.Must(t.grant.Sign(&t.key, r, time.Now())))
	}
	return resp, t.travel(ctx, "sign")
}

// volumeStep tries the servers until one answers, as a host's session does. A server may die before or after its work.
func (t *simTask) volumeStep(ctx context.Context, encoded []byte) (_ *joulev1.VolumeStepResult, last error) {
	for {
		if err := t.travel(ctx, "call"); err != nil {
			return nil, errors.Join(last, err)
		}
		step, dice := &joulev1.VolumeStep{}, t.roll("server")
		testkit.NoError(t.t, proto.Unmarshal(encoded, step))
		if step.Action == joulev1.VolumeAction_VOLUME_ACTION_REPORT {
			t.takeReport(step.Files)
			return &joulev1.VolumeStepResult{}, nil
		}
		if t.hasOlderServers && step.Action > joulev1.VolumeAction_VOLUME_ACTION_CLOSE {
			return nil, refuse(invalid, "step.action: %d is unknown", step.Action)
		}
		life := 30 * time.Second
		if t.strikes(dice, 20) {
			life = between(dice, 0, 200*time.Millisecond)
		}
		serving, cancel := context.WithTimeout(ctx, life)
		lease := *t.lease
		lease.Standing = t.standing(lease.Lease)
		result, err := pick(dice, t.servers...).Step(serving, acme, &lease, step)
		if t.hasOlderServers && err == nil {
			result.CanCommitAll, result.Committed = false, nil
		}
		if t.checksCommits && err == nil && (step.Manifest != "" || len(step.Commits) > 0) && t.standing(lease.Lease) == Running {
			t.checkMoment("a commit", t.stored(false))
		}
		refusal, isRefusal := errors.AsType[*Error](err)
		isAnswer := serving.Err() == nil && (err == nil || isRefusal && refusal.Reason != unavailable)
		cancel()
		if isAnswer && !t.strikes(dice, 20) {
			return result, errors.Join(err, t.travel(ctx, "answer"))
		}
		last = err
		machine.Sleep(ctx, between(dice, 0, 10*time.Second))
	}
}

// takeReport holds the host to its word: no later attempt may start from less than it reports as saved.
func (t *simTask) takeReport(report *joulev1.RunFiles) {
	t.locked(func() {
		t.report = report
		for step, at := range t.reached {
			if at.UnixMilli() >= report.SavedUnixMs || t.mustCrash.Load() {
				continue
			}
			t.savedStep.Store(max(t.savedStep.Load(), int64(step)))
			if t.standing(t.lease.Lease) == Running {
				t.reportedStep.Store(max(t.reportedStep.Load(), int64(step)))
			}
		}
	})
}

// request outlives a hostd that is killed, as a process in the task does.
func (t *simTask) request(ctx context.Context, verb, argument string, in io.Reader, out io.Writer) error {
	if hook := t.beforeEnd.Load(); verb == batchinit.Stored && hook != nil {
		(*hook)()
	}
	if err := t.pass(ctx, verb); err != nil {
		return err
	}
	ended := make(chan error, 1)
	t.workers.Go(func() { ended <- t.serve(verb, argument, in, out) })
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// awaitFetch plays an init whose client takes six seconds, or is given up after two minutes.
func (t *simTask) awaitFetch() string {
	polls := t.idlePolls.Add(1)
	if t.clientFetches && t.mustCrash.Load() {
		return "torn"
	}
	if t.clientFetches && polls > 3 || polls > 60 {
		return fmt.Sprint(t.clientFetches)
	}
	machine.Sleep(t.ctx, 2*time.Second)
	return "waiting"
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func (t *simTask) serve(verb, argument string, in io.Reader, out io.Writer) (err error) {
	hadEnded := t.hasEnded.Load()
	slowOut := writerFunc(func(p []byte) (int, error) {
		if t.hasEnded.Load() != hadEnded {
			return 0, errors.New("the command's end has killed the request")
		}
		t.idle.Reset(initPatience)
		machine.Sleep(t.ctx, between(t.roll("write"), 0, t.writeTimeMax))
		return out.Write(p)
	})
	switch verb {
	case batchinit.SaveVolumes:
		if t.hasOlderInit {
			return errors.New("joule-init: unknown request")
		}
		return t.init.SaveVolumes(argument, in, slowOut)
	case batchinit.SaveVolume:
		_, err = t.init.SaveVolume(argument, in, slowOut)
	case batchinit.RestoreVolume:
		return t.init.RestoreVolume(argument, in, out)
	case batchinit.Save:
		return t.init.Save(argument, out)
	case batchinit.Put:
		_, err = dirstream.Unpack(in, t.init.Root+argument, dirstream.AllLinks)
	case batchinit.Fingerprint:
		_, err = io.WriteString(out, testkit.Must(dirstream.Fingerprint(t.init.Root+argument)))
	case batchinit.GetPlain:
		return dirstream.PackPlain(out, t.init.Root+argument)
	case batchinit.ExitCode:
		_, err = fmt.Fprint(out, t.exit)
	case batchinit.AwaitFetch:
		_, err = io.WriteString(out, t.awaitFetch())
	case batchinit.Say:
		t.t.Logf("%s: lease %d: %s", time.Now().Format(time.TimeOnly), t.lease.Lease, argument)
		t.locked(func() { t.said = append(t.said, argument) })
	case batchinit.Loaded:
		signal(t.loaded, struct{}{})
	case batchinit.Stored:
		t.end(t.exit)
	case batchinit.Resumable:
	case batchinit.Failed:
		t.end(batchinit.ExitIncomplete)
	default:
		t.t.Errorf("unexpected request %q", verb)
	}
	return err
}
