// Package e2e runs whole clusters of real processes: Nomad agents, our plugin,
// hostd, shims, runc, a settlement server. It breaks them in every way that a
// supplier's machine can break and then compares the bill with what an outside
// observer saw.
package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/cli/outside"
	"github.com/joulecloud/joule/driver/hostapi"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/tools/testneeds"
)

// finesOn is for server.hcl. With TLS, tokens and Nomad's ACLs it is what the docs recommend.
const finesOn = "fines {\n  mode = \"on\"\n}\n"

// keep leaves the state of a failed run behind, to be looked at.
var keep = flag.Bool("keep", false, "keep the cluster's state directory")

// fixture is a cluster, and the observer that watches it from outside.
type fixture struct {
	cluster  *devcluster.Cluster
	observer *outside.Observer
	dir      string
	programs devcluster.Programs
	registry *httptest.Server // the hosts get images from it
	files    *httptest.Server // and artifacts; see serveArtifacts
	network  *network         // of the first host, for groups' namespaces
	volume   string           // a host volume of the first host: "shelf"
	jobs     atomic.Int64
	volumes  *devcluster.VolumesBucket

	sleeper sync.Once
	sleep   string // asleep's image, once sleeper is done

	hasRival   bool   // the customer "rival" exists
	shopkeeper string // acme's token, once a test has needed it
}

// moduleRoot is where bin/ and build/ are.
func moduleRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	return filepath.Join(dir, "..", ".."), nil
}

// errNeeds marks what the machine lacks for a cluster.
var errNeeds = errors.New("needs")

// programs finds the binaries that make builds.
var programs = sync.OnceValues(func() (p devcluster.Programs, err error) {
	if err := testneeds.WhyNotRoot(); err != nil {
		return p, fmt.Errorf("%w %w", errNeeds, err)
	}
	return builtPrograms()
})

// builtPrograms is programs for tests that need no containers. It has no runc where they can't run.
var builtPrograms = sync.OnceValues(func() (p devcluster.Programs, err error) {
	root, err := moduleRoot()
	if err != nil {
		return p, err
	}
	p = devcluster.Programs{Joule: filepath.Join(root, "bin", "joule"), Nomad: nomad(root)}
	if _, err := exec.LookPath("runc"); err != nil && testneeds.WhyNotRoot() == nil {
		p.Runtime = filepath.Join(root, "build", "bin", "runc")
	}
	for _, f := range []string{p.Joule, p.Nomad, p.Runtime} {
		if _, err := os.Stat(f); f != "" && err != nil {
			return p, fmt.Errorf("%w %s (make build tools)", errNeeds, f)
		}
	}
	err = p.Resolve()
	return p, err
})

// programsOrSkip returns the programs, or skips a test that can't have a cluster.
func programsOrSkip(t *testing.T) devcluster.Programs {
	t.Helper()
	skipIfShort(t)
	return programsEvenIfShort(t)
}

// skipIfShort leaves a test to `make test-full`.
func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("starts a whole cluster")
	}
}

// programsEvenIfShort is programsOrSkip for the tests of the main job, which `make test` runs.
func programsEvenIfShort(t *testing.T) devcluster.Programs {
	t.Helper()
	p, err := programs()
	if errors.Is(err, errNeeds) {
		t.Skip(err)
	}
	succeed(t, err)
	return p
}

// nomad is PATH's, where that can be used, or the one that make builds.
func nomad(root string) string {
	if path, err := exec.LookPath("nomad"); err == nil {
		p := devcluster.Programs{Nomad: path}
		if _, err := p.NomadVersion(); err == nil {
			return path
		}
	}
	return filepath.Join(root, "build", "bin", "nomad")
}

// nomadFrom says whether the agents' version is at least 1.minor.
func (f *fixture) nomadFrom(t *testing.T, minor int) bool {
	t.Helper()
	version, err := f.programs.NomadVersion()
	if err != nil {
		t.Fatal(err)
	}
	var major, has int
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &has); err != nil {
		t.Fatalf("version %q: %v", version, err)
	}
	return major > 1 || has >= minor
}

// startFixture starts a cluster for tests to share.
func startFixture(p devcluster.Programs, bridge bool) (f *fixture, err error) {
	f = &fixture{}
	if f.dir, err = os.MkdirTemp("", "joule-e2e-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.stop())
		}
	}()
	if f.programs, err = install(p, filepath.Join(f.dir, "programs")); err != nil {
		return f, err
	}
	p = f.programs
	if f.observer, err = outside.Start(); err != nil {
		return f, err
	}
	f.registry = httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	f.files = httptest.NewServer(http.HandlerFunc(serveArtifacts))
	f.network = &network{missing: "needs bridgeCluster"}
	if bridge {
		f.network = newNetwork()
	}
	f.volume = filepath.Join(f.dir, "volume")
	if err := os.Mkdir(f.volume, 0o777); err != nil {
		return f, err
	}
	hosts := devcluster.TwoHosts()
	hosts[0].ClientExtra = f.network.client() + fmt.Sprintf("  host_volume \"shelf\" {\n    path = %q\n  }\n", f.volume)
	// The second host's disk is one that tests can fill.
	disk := filepath.Join(f.dir, hosts[1].Name, "hostd")
	if err := os.MkdirAll(disk, 0o700); err != nil {
		return f, err
	}
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, fmt.Sprintf("size=%d,mode=700", tmpfsBytes)); err != nil {
		return f, fmt.Errorf("mount tmpfs: %w", err)
	}
	for i := range hosts {
		hosts[i].Offer = &joulev1.Prices{BaseNusdPerHour: 360_000_000, CpuNusdPerHour: 40_000_000, MemoryNusdPerHour: 5_000_000}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 90*time.Second)
	defer cancel()
	var grace time.Duration
	if bridge { // TestCrashMatrix stops the only settlement server, which carries the nodes' heartbeats
		grace = *outage + time.Minute
	}
	f.cluster, err = devcluster.Start(ctx, devcluster.Config{
		Dir: f.dir, LogDir: filepath.Join(f.dir, "logs"), Out: io.Discard, Hosts: hosts, TLS: true, Tokens: true, ServerExtra: finesOn + trusting,
		HeartbeatGrace: grace, Reachable: []string{f.files.Listener.Addr().String()},
		Programs: p, Registries: []string{f.registry.Listener.Addr().String()},
	})
	if err != nil {
		return f, err
	}
	return f, f.cluster.Seed(ctx)
}

func startPlainFixture(p devcluster.Programs) (*fixture, error) { return startFixture(p, false) }

// startBridgeFixture starts a cluster whose first host can make bridge networks.
func startBridgeFixture(p devcluster.Programs) (*fixture, error) { return startFixture(p, true) }

// startCustomerFixture starts two hosts, a gateway and a bucket for volumes, as ownCluster would.
func startCustomerFixture(p devcluster.Programs) (*fixture, error) {
	f, err := newFixture(p)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 90*time.Second)
	defer cancel()
	f.volumes, err = devcluster.ServeVolumes(f.dir)
	if err != nil {
		return nil, errors.Join(err, f.stop())
	}
	cfg := devcluster.Config{Hosts: withBasePrice(devcluster.TwoHosts()), GatewayDomain: "localhost", Reachable: []string{f.volumes.Addr}, ServerExtra: f.volumes.Block}
	f.cluster, err = devcluster.Start(ctx, f.recommended(cfg))
	if err == nil {
		err = f.cluster.Seed(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, f.stop())
	}
	return f, nil
}

// tmpfsBytes is the size of the second host's disk.
const tmpfsBytes = 1 << 30

// install copies the programs to a directory of the test's own, where it may
// replace them.
func install(p devcluster.Programs, dir string) (devcluster.Programs, error) {
	supervisor := filepath.Join(filepath.Dir(p.Shim), "joule-postgres")
	for _, f := range []*string{&p.Joule, &p.Shim, &p.Runtime, &supervisor} {
		to := filepath.Join(dir, filepath.Base(*f))
		if err := copyFile(*f, to); err != nil {
			return p, err
		}
		*f = to
	}
	err := copyFile(filepath.Join(p.PluginDir, pluginName), filepath.Join(dir, "plugins", pluginName))
	p.PluginDir = filepath.Join(dir, "plugins")
	return p, err
}

func copyFile(from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, b, 0o755))
}

// customer makes a customer whose namespace has its name.
func (f *fixture) customer(ctx context.Context, name string, nusd int64) error {
	return f.cluster.CreateCustomer(ctx, name, nusd)
}

var crashLine = regexp.MustCompile(`panic: |panic in a |fatal error: `)

// complaints prints what the cluster's processes warned of last, and all their panics.
func (f *fixture) complaints(out io.Writer) {
	logs, _ := filepath.Glob(filepath.Join(f.dir, "logs", "*.log"))
	hostdLogs, _ := filepath.Glob(filepath.Join(f.dir, "*", "hostd", "hostd.log"))
	for _, path := range append(logs, hostdLogs...) {
		b, err := os.ReadFile(path)
		if err != nil {
			continue
		}
		name := strings.TrimPrefix(path, f.dir+"/")
		var lines []string
		for line := range strings.Lines(string(b)) {
			if strings.Contains(line, "client.host_stats") {
				continue // Nomad warns of every mount that goes while it looks
			}
			if crashLine.MatchString(line) {
				_, _ = fmt.Fprint(out, name, ": ", line)
			} else if strings.Contains(line, "WARN") || strings.Contains(line, "ERROR") {
				lines = append(lines, "  "+line)
			}
		}
		if len(lines) > 0 {
			_, _ = fmt.Fprintf(out, "%s warned %d times, last:\n%s", name, len(lines), strings.Join(lines[max(0, len(lines)-10):], ""))
		}
	}
}

func (f *fixture) stop() error {
	var errs []error
	if f.cluster != nil {
		errs = append(errs, f.cluster.Stop())
	}
	if f.registry != nil {
		f.registry.Close()
	}
	if f.files != nil {
		f.files.Close()
	}
	if f.volumes != nil {
		errs = append(errs, f.volumes.Close())
	}
	if f.observer != nil {
		errs = append(errs, f.observer.Stop())
	}
	if *keep {
		fmt.Fprintln(os.Stderr, "state kept in", f.dir)
		errs = append(errs, testneeds.KeepFiles())
	} else {
		errs = append(errs, os.RemoveAll(f.dir))
	}
	return errors.Join(errs...)
}

// task describes a job of one task.
type task struct {
	namespace string // default acme
	host      string // default crowd-1
	command   string
	args      []string
	config    map[string]any
	kind      string // default batch
	mutate    func(*api.Job)
	direct    bool // it goes to Nomad's own address, past Joule's admission
}

func sleepFor(d time.Duration) task {
	return task{command: "/bin/sleep", args: []string{fmt.Sprintf("%g", d.Seconds())}}
}

func pointer[T any](v T) *T { return &v }

// front returns a client of Nomad's API at the settlement server. token is a Joule token; "": the operator's.
func (f *fixture) front(t *testing.T, token string) *api.Client {
	t.Helper()
	client, err := f.cluster.Front(token)
	succeed(t, err)
	t.Cleanup(client.Close)
	return client
}

// trusting lets tests use hosts' volumes and networks.
const trusting = "tenants {\n  allow_host_resources = true\n}\n"

// submit registers the job and returns its id once it has an allocation.
func (f *fixture) submit(t *testing.T, spec task) (job, alloc string) {
	t.Helper()
	if spec.namespace == "" {
		spec.namespace = "acme"
	}
	if spec.host == "" {
		spec.host = "crowd-1"
	}
	if spec.kind == "" {
		spec.kind = "batch"
	}
	job = fmt.Sprintf("%s-%d", strings.ToLower(strings.NewReplacer("/", "-", "_", "-").Replace(t.Name())), f.jobs.Add(1))
	config := map[string]any{"command": spec.command, "args": spec.args}
	for k, v := range spec.config {
		config[k] = v
	}
	j := api.NewBatchJob(job, job, "global", 50)
	j.Type = &spec.kind
	j.Namespace = &spec.namespace
	j.Datacenters = []string{"*"}
	j.Constraints = []*api.Constraint{api.NewConstraint("${attr.driver.joule.host}", "=", spec.host)}
	work := api.NewTask("main", "joule")
	work.Config = config
	work.Resources = &api.Resources{CPU: pointer(100), MemoryMB: pointer(64)}
	work.LogConfig = &api.LogConfig{MaxFiles: pointer(1), MaxFileSizeMB: pointer(1)}
	group := api.NewTaskGroup("main", 1).AddTask(work)
	group.EphemeralDisk = &api.EphemeralDisk{SizeMB: pointer(10)}
	group.RestartPolicy = &api.RestartPolicy{Attempts: pointer(0), Mode: pointer("fail")}
	group.ReschedulePolicy = &api.ReschedulePolicy{Attempts: pointer(0), Unlimited: pointer(false)}
	j.AddTaskGroup(group)
	if spec.mutate != nil {
		spec.mutate(j)
	}
	door := f.cluster.NomadAPI
	if !spec.direct {
		door = f.front(t, "")
	}
	if _, _, err := door.Jobs().Register(j, &api.WriteOptions{Namespace: spec.namespace}); err != nil {
		t.Fatalf("register job: %v", err)
	}
	t.Cleanup(func() {
		f.cluster.NomadAPI.Jobs().Deregister(job, true, &api.WriteOptions{Namespace: spec.namespace})
	})
	eventually(t, nomadWait, "an allocation", func() error {
		allocs, _, err := f.cluster.NomadAPI.Jobs().Allocations(job, false, &api.QueryOptions{Namespace: spec.namespace})
		if err != nil {
			return err
		}
		if len(allocs) == 0 {
			return errors.New("none yet")
		}
		alloc = allocs[0].ID
		return nil
	})
	return job, alloc
}

// eventually polls check until it returns nil.
func eventually(t *testing.T, limit time.Duration, what string, check func() error) {
	t.Helper()
	began := time.Now()
	for {
		err := check()
		if err == nil {
			return
		}
		if time.Since(began) > limit {
			t.Fatalf("no %s after %s: %v", what, limit, err)
		}
		// Long waits poll less often: dozens of them run at once.
		time.Sleep(min(50*time.Millisecond+time.Since(began)/20, 200*time.Millisecond))
	}
}

// leases returns the leases of an allocation.
func (f *fixture) leases(t *testing.T, alloc string) []*joulev1.Lease {
	t.Helper()
	r, err := f.cluster.API.ListLeases(t.Context(), &joulev1.ListLeasesRequest{PageSize: 10000})
	if err != nil {
		t.Logf("list leases: %v", err) // the server may be down on purpose
		return nil
	}
	var out []*joulev1.Lease
	for _, l := range r.Leases {
		if l.AllocId == alloc {
			out = append(out, l)
		}
	}
	return out
}

// nomadWait is how long a task may take to start, or to start and end: a Nomad client that a server
// refused once, or didn't answer, asks for its work again after 30 to 60 s.
const nomadWait = 90 * time.Second

// running waits until the allocation's task runs.
func (f *fixture) running(t *testing.T, alloc string) *joulev1.Lease {
	t.Helper()
	var lease *joulev1.Lease
	eventually(t, nomadWait, "running task", func() error {
		a, _, err := f.cluster.NomadAPI.Allocations().Info(alloc, nil)
		if err != nil {
			return err
		}
		if s := a.TaskStates["main"]; s == nil || s.State != "running" {
			return fmt.Errorf("allocation is %s: %s", a.ClientStatus, taskEvents(a))
		}
		ls := f.leases(t, alloc)
		if len(ls) != 1 {
			return fmt.Errorf("%d leases", len(ls))
		}
		lease = ls[0]
		return nil
	})
	return lease
}

// closed waits until the allocation's one lease is closed and returns it.
func (f *fixture) closed(t *testing.T, alloc string) *joulev1.Lease {
	t.Helper()
	var lease *joulev1.Lease
	eventually(t, nomadWait, "closed lease", func() error {
		ls := f.leases(t, alloc)
		if len(ls) != 1 {
			return fmt.Errorf("%d leases", len(ls))
		}
		if ls[0].State != "closed" {
			return fmt.Errorf("lease L%d is %s", ls[0].Id, ls[0].State)
		}
		lease = ls[0]
		return nil
	})
	return lease
}

// taskEvents is what `nomad alloc status` shows of a task.
func taskEvents(a *api.Allocation) string {
	var out []string
	for _, s := range a.TaskStates {
		for _, e := range s.Events {
			out = append(out, e.Type+": "+e.DisplayMessage)
		}
	}
	return strings.Join(out, "; ")
}

// exact compares a closed lease's bill with what the observer saw of the
// command's run, and the charge with the price.
func (f *fixture) exact(t *testing.T, l *joulev1.Lease, command string) {
	t.Helper()
	container := hostapi.ContainerID(l.AllocId + "/" + l.Task + "/" + l.Invocation)
	var run outside.Run
	eventually(t, nomadWait, "outside run time", func() error {
		runs, err := f.observer.Runs("joule", command)
		if err != nil {
			return err
		}
		for _, r := range runs {
			if r.Container == container && r.Exit != 0 {
				run = r
				return nil
			}
		}
		return fmt.Errorf("the observer saw no finished %s in container %s", command, container)
	})
	outsideMs := float64(run.Wall().Microseconds()) / 1000
	// Where others of its processes got no core to end on, the end is theirs.
	latest := float64((run.Empty - run.Exit).Microseconds()) / 1000
	if d := float64(l.Billed.WallMs) - outsideMs; d < -1 || d > max(latest, 0)+1 {
		t.Errorf("billed %d ms, outside %.3f ms: %+.3f ms apart, want at most 1 (others ended %.3f ms later)", l.Billed.WallMs, outsideMs, d, latest)
	} else {
		t.Logf("billed %d ms, outside %.3f ms: %+.3f ms apart", l.Billed.WallMs, outsideMs, d)
	}
	if len(l.Quality) > 0 {
		t.Errorf("got quality flags %v, want none", l.Quality)
	}
	f.provenCharge(t, l)
}

// provenCharge checks that the charge equals the cost recomputed apart from
// the ledger, and that the books balance.
func (f *fixture) provenCharge(t *testing.T, l *joulev1.Lease) {
	t.Helper()
	e, err := f.cluster.API.ExplainLease(t.Context(), &joulev1.ExplainLeaseRequest{LeaseId: l.Id})
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(e.Lease.ChargedNusd); got != e.RecomputedNusd {
		t.Errorf("charged %s nUSD, recomputed %s", got, e.RecomputedNusd)
	}
	st, err := f.cluster.API.GetStatus(t.Context(), &joulev1.GetStatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if st.UsdSum != 0 || st.JouleSum != 0 {
		t.Errorf("the books do not balance: %d nUSD, %d nJ", st.UsdSum, st.JouleSum)
	}
}

// spoolEmpty waits until the host keeps no unacknowledged record.
func (f *fixture) spoolEmpty(t *testing.T, h *devcluster.Host) {
	t.Helper()
	eventually(t, 15*time.Second, "empty spool on "+h.Name, func() error {
		info, err := h.Hostd().Host(t.Context())
		if err != nil {
			return err
		}
		if info.SpoolRecords != 0 {
			return fmt.Errorf("%d records", info.SpoolRecords)
		}
		return nil
	})
}

// nomad runs the nomad CLI as a person would.
func (f *fixture) nomad(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), f.programs.Nomad, args...)
	cmd.Env = f.cluster.FrontEnv("acme")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("nomad %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}
