package runs

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

func runJob(name, id string) *api.Job {
	task := &api.Task{Name: "main", Driver: "joule", Config: map[string]any{"image": "alpine", "command": "sh", "args": []any{"-c", nomad.LiteralArg("echo ${A}")}},
		Env: map[string]string{"JOULE_BATCH_INIT": `{"time_limit_ns": 60000000000}`}}
	job := api.NewBatchJob(name, name, "global", 50).AddDatacenter("*").AddTaskGroup(api.NewTaskGroup("run", 1).AddTask(task))
	job.SubmitTime, job.Stop, job.Status = new(int64(1e18)), new(false), new("dead")
	return job.SetMeta(nomad.RunMeta, id).SetMeta(nomad.DetachedMeta, "1")
}

// ended is an allocation whose task has started if its last event is a termination.
func ended(ago time.Duration, events ...*api.TaskEvent) *api.AllocationListStub {
	state := &api.TaskState{State: "dead", Events: events}
	if events[len(events)-1].Type == api.TaskTerminated {
		state.StartedAt = time.Now().Add(-time.Hour)
	}
	return &api.AllocationListStub{ClientStatus: "failed", DesiredStatus: "run", ModifyTime: time.Now().Add(-ago).UnixNano(), TaskStates: map[string]*api.TaskState{"main": state}}
}

func exited(code int) *api.TaskEvent { return &api.TaskEvent{Type: api.TaskTerminated, ExitCode: code} }

func TestHowARunHasEnded(t *testing.T) {
	type allocs = []*api.AllocationListStub
	killed := func(description string) *api.AllocationListStub {
		a := ended(time.Minute, &api.TaskEvent{Type: api.TaskKilling}, exited(0))
		a.DesiredStatus, a.DesiredDescription = "stop", description
		return a
	}
	cantStart := func(ago time.Duration, why string) *api.AllocationListStub {
		return ended(ago, &api.TaskEvent{Type: api.TaskDriverFailure, DisplayMessage: why})
	}
	stoppedFor := func(why string) *api.AllocationListStub {
		return ended(time.Minute, &api.TaskEvent{Type: api.TaskTerminated, Message: why})
	}
	running := &api.AllocationListStub{ClientStatus: "running", DesiredStatus: "stop", TaskStates: map[string]*api.TaskState{"main": {StartedAt: time.Now()}}}
	starting := &api.AllocationListStub{ClientStatus: "pending", DesiredStatus: "run", NodeName: "h1",
		TaskStates: map[string]*api.TaskState{"main": {Events: []*api.TaskEvent{{DisplayMessage: "Downloading 1 of 9 GB"}}}}}
	lost := &api.AllocationListStub{ClientStatus: "lost", ModifyTime: 1e18}
	for name, c := range map[string]struct {
		status string // of the job
		allocs allocs
		want   string
	}{
		"no host yet":               {"pending", nil, "waiting  "},
		"stopped while it waited":   {"stopped", nil, "stopped stopped it was stopped before"},
		"a download":                {"running", allocs{starting}, "waiting  starting on h1: Downloading 1 of 9 GB"},
		"being stopped":             {"stopped", allocs{running}, "running"},
		"success":                   {"dead", allocs{ended(0, exited(0))}, "succeeded exited exit code 0"},
		"a crash":                   {"dead", allocs{ended(0, exited(3))}, "failed exited exit code 3"},
		"a signal":                  {"dead", allocs{ended(0, &api.TaskEvent{Type: api.TaskTerminated, Signal: 11})}, "failed exited exit code 139"},
		"out of memory":             {"dead", allocs{ended(0, &api.TaskEvent{Type: api.TaskTerminated, Details: map[string]string{"oom_killed": "true"}})}, "failed out_of_memory"},
		"the time limit":            {"dead", allocs{ended(0, exited(124))}, "failed time_limit it reached its time limit of 1m0s"},
		"a program's own 123":       {"dead", allocs{ended(0, exited(123))}, "failed exited"},
		"a stop with exit code 0":   {"stopped", allocs{killed("")}, "stopped stopped"},
		"a drain without room":      {"dead", allocs{killed("alloc is being migrated")}, "waiting  its host was drained"},
		"a lost host that is back":  {"dead", allocs{killed("alloc is lost since its node is down")}, "waiting  its host was lost"},
		"a move":                    {"dead", allocs{lost, killed("alloc is being migrated"), ended(0, exited(0))}, "succeeded"},
		"a replacement is due":      {"pending", allocs{lost}, "waiting  its host was lost"},
		"a needless replacement":    {"dead", allocs{ended(0, exited(0)), cantStart(0, "its work has ended")}, "succeeded"},
		"another host may be tried": {"dead", allocs{cantStart(0, "no such image")}, "waiting  no such image"},
		"no host could start it":    {"dead", allocs{cantStart(time.Minute, "no such image")}, "failed cant_start no such image"},
		"no money at the start":     {"dead", allocs{cantStart(0, "too little (code: cannot_pay)")}, "stopped no_money too little"},
		"its host has restarted":    {"dead", allocs{stoppedFor("the host restarted (code: interrupted)")}, "waiting  the host restarted"},
		"its host has stopped it":   {"dead", allocs{stoppedFor("stopped: its disk is full")}, "stopped stopped its disk is full"},
	} {
		job := runJob("j", "id")
		job.Status, job.Stop = new(strings.Replace(c.status, "stopped", "dead", 1)), new(c.status == "stopped")
		o := &observation{job: job, spec: job}
		for i, a := range c.allocs {
			stub := *a
			stub.ID = fmt.Sprint(i)
			o.allocs = append(o.allocs, allocation{&stub, job})
		}
		run := &joulev1.Run{}
		settled, _ := update(ledger.New(), "acme", run, o, time.Now())
		if got := run.State + " " + run.Cause + " " + run.Detail; !strings.HasPrefix(got, c.want) || settled != run.HasEnded() || len(run.Attempts) != len(c.allocs) {
			t.Errorf("%s: got %q with %d attempts, want %q", name, got, len(run.Attempts), c.want)
		}
	}
}

func TestARetryDoesNotInheritTheLastEnd(t *testing.T) {
	job, run := runJob("j", "id"), &joulev1.Run{}
	failed := ended(time.Hour, exited(3))
	update(ledger.New(), "acme", run, &observation{job: job, spec: job, allocs: []allocation{{failed, job}}}, time.Now())
	job = runJob("j", "id").SetMeta(nomad.RetriesMeta, "1")
	job.Status = new("pending")
	update(ledger.New(), "acme", run, &observation{job: job, spec: job}, time.Now()) // Nomad has forgotten the allocation
	if run.State != joulev1.RunWaiting || run.ExitCode != nil || run.Attempts[0].GetExitCode() != 3 || run.Command[2] != "echo ${A}" {
		t.Errorf("got %v", run)
	}
}

func TestTheLargestRecordFitsAVariable(t *testing.T) {
	job := runJob(strings.Repeat("j", 128), "id")
	job.TaskGroups[0].Tasks[0].Config["args"] = make([]any, 100_000)
	o := &observation{job: job, spec: job}
	for i := range 2 * attemptsMax {
		stub := ended(0, &api.TaskEvent{Type: api.TaskTerminated, Message: strings.Repeat("\x01\"", 1<<16)})
		stub.ID, stub.NodeName = fmt.Sprintf("%036d", i), strings.Repeat("n", 1000)
		o.allocs = append(o.allocs, allocation{stub, job})
	}
	run := &joulev1.Run{}
	update(ledger.New(), "acme", run, o, time.Now())
	for _, a := range run.Attempts {
		a.Supplier, a.LeaseId, a.ChargedNusd, a.Retry = strings.Repeat("s", 64), 1e10, 1e13, 100
		a.Files = &joulev1.RunFiles{SavedUnixMs: 2e12, BucketWaitMs: 1e9, Detail: strings.Repeat("x", 1<<16)}
	}
	update(ledger.New(), "acme", run, &observation{job: job, spec: job}, time.Now())
	text, err := protojson.Marshal(run)
	if err != nil || len(text)+packedJobBytesMax > 63<<10 {
		t.Errorf("a host's words make a record of %d bytes, %v", len(text), err)
	}
}

func TestR4_ARunGoesOnIfItsSilentHostHasLostTheLease(t *testing.T) {
	for reason, goesOn := range map[ledger.CloseReason]bool{ledger.CloseHostLost: true, ledger.CloseOperator: false} {
		l := ledgerAfter(t, &ledger.CloseLease{Lease: 1, Reason: reason})
		job, stub := runJob("j", "id"), ended(0, &api.TaskEvent{Type: api.TaskTerminated, Message: "stopped: the settlement cluster has closed the lease"})
		stub.ID = "a"
		_, resubmit := update(l, "acme", &joulev1.Run{Name: "j"}, &observation{job: job, spec: job, allocs: []allocation{{stub, job}}}, time.Now())
		if resubmit != goesOn {
			t.Errorf("%v: got resubmit %v", reason, resubmit)
		}
	}
}

func TestARestoredRunKeepsTheAttemptsThatWereBilled(t *testing.T) {
	l := ledgerAfter(t, &ledger.CloseLease{Lease: 1, Reason: ledger.CloseOperator})
	job := runJob("j", "id")
	job.Stop = new(true)
	for submitted, want := range map[int64]int{1: 1, 2: 0} { // the lease was opened at 1
		run := &joulev1.Run{Name: "j", SubmittedUnixMs: submitted}
		for range 2 {
			update(l, "acme", run, &observation{job: job, spec: job}, time.Now())
		}
		if len(run.Attempts) != want || strings.Contains(run.Detail, "before it had a host") != (want == 0) || want > 0 && run.Attempts[0].LeaseId != 1 {
			t.Errorf("submitted at %d: got %v, want %d attempts", submitted, run, want)
		}
	}
}

// ledgerAfter returns a ledger with a lease for allocation a of job j, after one more command.
func ledgerAfter(t *testing.T, last ledger.Command) *ledger.Ledger {
	l := ledger.New()
	for i, cmd := range []ledger.Command{
		&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD},
		&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e12, Ref: "p"},
		&ledger.SetRate{NUSDPerJoule: 1e9},
		&ledger.CreateSupplier{Name: "lab"},
		&ledger.EnrollHost{Name: "h1", Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{1}},
		&ledger.SetOffer{Host: "h1", Prices: ledger.Prices{Base: 1e9}},
		&ledger.OpenLease{Host: "h1", Namespace: "acme", Job: "j", Group: "run", Task: "main", Alloc: "a", Invocation: "i"},
		last,
	} {
		result := l.Apply(1, &ledger.Envelope{Key: fmt.Sprint(i), Command: cmd})
		testkit.NoError(t, result.Err())
	}
	return l
}

func TestR4_AHostCannotUndoAnOperatorsStop(t *testing.T) {
	for _, stop := range []ledger.Command{&ledger.CloseLease{Lease: 1, Reason: ledger.CloseOperator}, &ledger.SuspendCustomer{Customer: "acme", Why: "abuse"}} {
		run, job, stub := &joulev1.Run{Name: "j"}, runJob("j", "id"), ended(0, interrupted)
		stub.ID = "a"
		_, resubmit := update(ledgerAfter(t, stop), "acme", run, &observation{job: job, spec: job, allocs: []allocation{{stub, job}}}, time.Now())
		if resubmit || run.Cause != joulev1.RunCauseStopped {
			t.Errorf("%T: got %v, resubmit %v", stop, run, resubmit)
		}
	}
}

func TestAnIdleWarningIsLookedForOnlyWhereItCanChange(t *testing.T) {
	for _, c := range []struct {
		config, detail  string
		isWatched, want bool
	}{
		{`{"stop_idle_ns":1}`, "", true, true},
		{`{}`, "", true, false},
		{`{"stop_idle_ns":1}`, "", false, false},
		{`{"stop_idle_ns":1}`, "a warning", false, true},
	} {
		job := runJob("j", "id")
		job.TaskGroups[0].Tasks[0].Env = map[string]string{"JOULE_BATCH_INIT": c.config}
		rec := &record{run: &joulev1.Run{State: joulev1.RunRunning, Detail: c.detail}, packedJob: packJob(job)}
		if got := rec.mayHaveOldDetail(c.isWatched); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
