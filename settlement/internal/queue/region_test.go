package queue

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
	"github.com/joulecloud/joule/settlement/internal/runs"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

type object = map[string]any

// region is one server's queue and a real Nomad server. Its hosts have 4,000 MHz and no clients, so the test ends their tasks.
type region struct {
	*testing.T
	*Queue
	nomad   *api.Client
	rpc     string
	records *runs.Records
	ledger  lockedLedger
	quotas  map[string]admission.Quota // must not change while a leader runs
	isOld   bool                       // one of the servers is

	answerBytes atomic.Int64 // of Nomad to the server
}

type lockedLedger struct {
	mu sync.Mutex
	l  *ledger.Ledger
}

func (l *lockedLedger) ReadHere(fn func(*ledger.Ledger)) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn(l.l)
	return nil
}

func (l *lockedLedger) Read(_ context.Context, fn func(*ledger.Ledger) error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fn(l.l)
}

type countedBody struct {
	io.ReadCloser
	bytes *atomic.Int64
}

func (b countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.bytes.Add(int64(n))
	return n, err
}

func newRegion(t *testing.T, hosts int) *region {
	agent := nomadtest.New(t)
	agent.Start("")
	direct, token := agent.Bootstrap()
	r := &region{T: t, nomad: direct, rpc: agent.RPC, ledger: lockedLedger{l: ledger.New()}, quotas: map[string]admission.Quota{}}
	proxy := httputil.NewSingleHostReverseProxy(testkit.Must(url.Parse(agent.URL)))
	proxy.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)
	proxy.ModifyResponse = func(answer *http.Response) error {
		answer.Body = countedBody{answer.Body, &r.answerBytes}
		return nil
	}
	link := httptest.NewServer(proxy)
	t.Cleanup(link.Close)

	client, log := testkit.Must(nomad.NewClient(link.URL, token)), slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	mirror := nomadstate.New(client, log)
	ranker := market.Ranker{Ledger: &r.ledger, Online: func(ledger.HostID) bool { return true }}
	r.records = runs.New(client.API(), &r.ledger, log)
	r.Queue = &Queue{State: mirror, Market: market.New(ranker, client.API(), mirror, log), Records: r.records, Ledger: &r.ledger, Log: log,
		QuotaOf: func(customer string) admission.Quota { return r.quotas[customer] }, Managed: func(context.Context) error { return nil },
		IsUnderstood: func() bool { return !r.isOld }}
	r.records.Explain = r.Explain
	r.background(mirror.Run)

	r.apply(&ledger.CreateSupplier{Name: "lab"})
	for _, team := range []string{"acme", "rival"} {
		r.apply(&ledger.CreateCustomer{Name: team, Namespace: team, PayIn: ledger.USD})
		testkit.Must(direct.Namespaces().Register(&api.Namespace{Name: team}, nil))
	}
	for i := range hosts {
		r.addHost(i)
	}
	return r
}

func (r *region) background(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(r.Context())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	r.Cleanup(running.Wait)
	return func() {
		cancel()
		running.Wait()
	}
}

// lead starts the leader's duties.
func (r *region) lead() {
	r.background(r.Queue.Run)
	r.background((&market.Steering{Market: r.Market, Managed: r.Managed}).Run)
}

func (r *region) apply(cmd ledger.Command) {
	_ = r.ledger.ReadHere(func(l *ledger.Ledger) { // it can't fail
		result := l.Apply(ledger.Time(time.Now().UnixMilli()), &ledger.Envelope{Key: fmt.Sprintf("k%d-%T", l.EntryCount(), cmd), Command: cmd})
		testkit.NoError(r.T, result.Err())
	})
}

func nodeID(host int) string { return fmt.Sprintf("%08d-0000-0000-0000-000000000000", host) }

func (r *region) addHost(i int) {
	name, id := fmt.Sprint("h", i), nodeID(i)
	r.apply(&ledger.EnrollHost{Name: name, Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{byte(i + 1)}})
	r.apply(&ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: 1e9}})
	attributes := map[string]string{"driver.joule": "1", nomad.HostAttribute: name, "kernel.name": "linux", "nomad.version": "1.6.2"}
	r.call("Node.Register", object{"Node": object{"ID": id, "SecretID": id, "Name": name, "Datacenter": "dc1", "Status": "ready", "Attributes": attributes,
		"Drivers": object{"joule": object{"Detected": true, "Healthy": true, "Attributes": attributes}},
		"NodeResources": object{"Cpu": object{"CpuShares": 4000, "TotalCpuCores": 1, "ReservableCpuCores": []any{0}},
			"Memory": object{"MemoryMB": 10_000}, "Disk": object{"DiskMB": 100_000},
			"Networks": []any{object{"Mode": "host", "Device": "lo", "IP": "127.0.0.1", "CIDR": "127.0.0.1/32"}}}}})
	r.call("Node.UpdateStatus", object{"NodeID": id, "Status": "ready", "AuthToken": id})
}

// call makes one call of Nomad's RPC protocol, as a client does.
func (r *region) call(method string, request object) {
	r.Helper()
	conn := testkit.Must(new(net.Dialer).DialContext(r.Context(), "tcp", r.rpc))
	defer func() { _ = conn.Close() }()
	const modeCalls = 1
	testkit.Must(conn.Write([]byte{modeCalls}))
	handle := &codec.MsgpackHandle{}
	request["Region"] = "global"
	encoder := codec.NewEncoder(conn, handle)
	var header struct{ Error string }
	testkit.NoError(r.T, encoder.Encode(object{"ServiceMethod": method}), encoder.Encode(request), codec.NewDecoder(conn, handle).Decode(&header))
	if header.Error != "" {
		r.Fatalf("%s: %s", method, header.Error)
	}
}

// newRun returns the job of a run. name is TEAM/RUN.
func newRun(name string, mhz int) *api.Job {
	team, id, _ := strings.Cut(name, "/")
	task := api.NewTask("main", "joule").SetConfig("image", "i").Require(&api.Resources{CPU: &mhz, MemoryMB: new(64)})
	group := api.NewTaskGroup("run", 1).AddTask(task)
	group.ReschedulePolicy = &api.ReschedulePolicy{Attempts: new(0), Unlimited: new(false)}
	job := api.NewBatchJob(id, id, "global", 50).AddDatacenter("*").AddTaskGroup(group).SetMeta(nomad.RunMeta, "id-"+id).SetMeta(nomad.DetachedMeta, "1")
	job.Namespace = &team
	return job
}

// register does what package front does with a job.
func (r *region) register(job *api.Job, submitter string) (isHeld bool, warning string) {
	r.Helper()
	testkit.NoError(r.T, r.State.Sync(r.Context()))
	isHeld, warning, err := r.Submit(r.Context(), job, submitter, testkit.Must(r.IsNewRun(r.Context(), job)))
	testkit.NoError(r.T, err)
	if !isHeld {
		testkit.NoError(r.T, r.Market.Place(r.Context(), job))
	}
	_, _, err = r.nomad.Jobs().Register(job, &api.WriteOptions{Namespace: *job.Namespace})
	testkit.NoError(r.T, err)
	return isHeld, warning
}

func (r *region) submit(name string, mhz int) (isHeld bool) {
	r.Helper()
	isHeld, _ = r.register(newRun(name, mhz), "ada")
	return isHeld
}

// placed returns the jobs that hold room, as TEAM/RUN, the oldest allocation first.
func (r *region) placed() (names []string, allocs map[string]*nomadstate.Allocation) {
	all := r.State.HoldingRoom(api.AllNamespacesNamespace)
	slices.SortFunc(all, func(a, b *nomadstate.Allocation) int { return a.CreateTime.Compare(b.CreateTime) })
	allocs = map[string]*nomadstate.Allocation{}
	for _, a := range all {
		names = append(names, a.Namespace+"/"+a.JobID)
		allocs[a.Namespace+"/"+a.JobID] = a
	}
	return names, allocs
}

func (r *region) awaitPlaced(want ...string) {
	r.Helper()
	slices.Sort(want)
	testkit.Eventually(r.T, nomadtest.Wait/3, "the placements", func() error {
		if got, _ := r.placed(); !slices.Equal(slices.Sorted(slices.Values(got)), want) {
			return fmt.Errorf("got %v, want %v", got, want)
		}
		return nil
	})
}

// end reports a task's end as its client would. message is that of the driver.
func (r *region) end(name string, exit int, message string) {
	r.Helper()
	_, allocs := r.placed()
	a, status := allocs[name], api.AllocClientStatusComplete
	if exit != 0 {
		status = api.AllocClientStatusFailed
	}
	now := testkit.Must(time.Now().MarshalBinary())
	events := []any{object{"Type": api.TaskStarted}, object{"Type": api.TaskTerminated, "ExitCode": exit, "Message": message, "Time": time.Now().UnixNano()}}
	state := object{"State": "dead", "Failed": exit != 0, "StartedAt": now, "FinishedAt": now, "Events": events}
	r.call("Node.UpdateAlloc", object{"AuthToken": a.NodeID, "Alloc": []any{object{"ID": a.ID, "NodeID": a.NodeID, "ClientStatus": status, "TaskStates": object{"main": state}}}})
	testkit.NoError(r.T, r.State.Sync(r.Context()))
}

// releaseAll does the leader's work until nothing more can start, and waits for Nomad's scheduler.
func (r *region) releaseAll() {
	r.Helper()
	leader := &releaser{Queue: r.Queue, refused: map[uint64]time.Time{}}
	for more := true; more; {
		testkit.Until(r.T, nomadtest.Wait, "Nomad's scheduler", func() bool {
			testkit.NoError(r.T, r.State.Sync(r.Context()))
			isPending := func(job *nomadstate.Job) bool { return r.State.HasEvaluation(job.JobID, api.EvalStatusPending) }
			return !slices.ContainsFunc(r.State.Jobs(api.AllNamespacesNamespace), isPending)
		})
		more = testkit.Must(leader.releaseNext(r.Context()))
	}
}

func (r *region) record(name string) *joulev1.Run {
	team, id, _ := strings.Cut(name, "/")
	return testkit.Must(r.records.List(r.Context(), team, &joulev1.ListRunsRequest{Name: id, PageSize: 1})).Runs[0]
}

func (r *region) wantReason(name, want string) {
	r.Helper()
	if got := r.record(name).Detail; !strings.Contains(got, want) {
		r.Errorf("%s says %q, want %q", name, got, want)
	}
}
