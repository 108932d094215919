package measure

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/cli/demo/database"
	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/jobs"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Database is database.json: what became of PostgreSQL's commits while its hosts failed.
type Database struct {
	Acknowledged map[string]int `json:"acknowledged"` // by pgbench at the "gateway", in a "task", and the demo's own "watch"
	Lost         int            `json:"lost"`
	Primaries    int            `json:"primaries"`
	TwoPrimaries int            `json:"two_primaries"`
	// P50 and P99 are of the time without a write, in faults of the primary's host.
	P50    float64         `json:"p50_ms"`
	P99    float64         `json:"p99_ms"`
	Faults []DatabaseFault `json:"faults"`
}

// DatabaseFault is one fault, with the longest time without a write until three copies were back.
type DatabaseFault struct {
	What  string  `json:"what"`
	Role  string  `json:"role"` // of the member on that host
	GapMs float64 `json:"gap_ms"`
	// Steps are the parts of that time, if the slot moved: see databaseSteps.
	Steps map[string]float64 `json:"steps_ms,omitempty"`
}

var (
	databaseFaults = []string{"killed", "cut off", "unheard", "deaf", "drained"}
	// databaseSteps end when the old primary surely stands still, the standby has the slot, it is a
	// primary, and the first commit is acknowledged.
	databaseSteps = []string{"fence", "slot", "promote", "commit"}
)

const databaseFaultFor = 4 * time.Second

type databaseRun struct {
	*scenario
	db    *database.Database
	watch *database.Watch
}

// runDatabase breaks the host of PostgreSQL's primary o.Database times, and that of a standby
// after every fourth time.
func runDatabase(ctx context.Context, o demo.Options, out io.Writer) error {
	pgbench, err := database.Program("pgbench")
	if err != nil {
		return err
	}
	hosts := cuttableHosts()
	for i := range hosts {
		hosts[i].Supplier = fmt.Sprint("lab", i+1)
	}
	// The client's host is too small for a copy, and so is never broken.
	hosts = append(hosts, devcluster.HostSpec{Name: "app", Supplier: "west-dc", Class: "datacenter", OwnNetwork: true, Offer: hosts[0].Offer, ClientExtra: "  memory_total_mb = 512\n"})
	return withCluster(ctx, o, out, devcluster.Config{GatewayDomain: gatewayDomain, GatewayTCP: true, Hosts: hosts}, func(s *scenario, dir, _ string) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		d := &databaseRun{scenario: s}
		defer database.KeepLogs(dir, filepath.Join(d.Out, "logs"))
		if err := d.start(ctx, dir); err != nil {
			return err
		}
		faults, err := d.breakHosts(ctx, pgbench)
		if err != nil {
			return err
		}
		return d.report(ctx, dir, faults)
	})
}

func (d *databaseRun) start(ctx context.Context, dir string) (err error) {
	if err := d.setUp(ctx); err != nil {
		return err
	}
	demo.Printf(d.Stdout, "$ nomad job run -var image= -var public=true jobs/%s\n\n", jobs.PostgresFile)
	if d.db, err = database.Submit(ctx, d.Cluster, d.Programs.Nomad, dir); err != nil {
		return err
	}
	if _, err := d.db.AwaitWhole(ctx); err != nil {
		return err
	}
	if d.watch, err = d.db.Watch(ctx); err != nil {
		return err
	}
	job, err := jobs.Write(jobs.PgbenchFile, dir)
	if err == nil {
		err = d.Command(ctx, "nomad", "job", "run", "-detach", "-namespace", database.Customer, "-var", "password="+d.db.Password, job)
	}
	demo.Sleep(ctx, max(time.Until(d.ServersStarted.Add(demo.ServerWarmUp)), 3*time.Second))
	return errors.Join(err, d.Command(ctx, "joule", "pool", "status", database.Job))
}

// bench runs pgbench through the gateway again and again, since it ends with its connection.
func (d *databaseRun) bench(ctx context.Context, pgbench string) {
	for i := 0; ctx.Err() == nil; i++ {
		writer, n := fmt.Sprint("gateway-", i), 0
		cmd := exec.CommandContext(ctx, pgbench, "-n", "-f", "-", "-D", "n=0", "-R", "50", "-T", "5", d.db.Conninfo()+" hostaddr=127.0.0.1")
		cmd.Stdin = strings.NewReader("\\set n :n + 1\ninsert into commits values ('" + writer + "', :n)\n")
		out, _ := cmd.Output()
		_, count, _ := strings.Cut(string(out), "actually processed:")
		_, _ = fmt.Sscan(count, &n) // there is none if it never connected
		d.watch.Acknowledged(writer, n)
		demo.Sleep(ctx, 100*time.Millisecond)
	}
}

func (d *databaseRun) breakHosts(ctx context.Context, pgbench string) (faults []DatabaseFault, _ error) {
	var benching sync.WaitGroup
	defer benching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	benching.Go(func() { d.bench(ctx, pgbench) })
	for i := range d.Database {
		faults = append(faults, DatabaseFault{What: databaseFaults[i%len(databaseFaults)], Role: "primary"})
		if i%4 == 3 {
			faults = append(faults, DatabaseFault{What: databaseFaults[i/4%len(databaseFaults)], Role: "standby"})
		}
	}
	for i := range faults {
		f := &faults[i]
		if err := d.measureFault(ctx, f); err != nil {
			return nil, fmt.Errorf("the %s's host was %s: %w; see %s", f.Role, f.What, err, filepath.Join(d.Out, "logs"))
		}
		line := fmt.Sprintf("the %s's host is %-8s %5.0f ms without a write", f.Role, f.What+":", f.GapMs)
		for _, step := range databaseSteps[:len(f.Steps)] {
			line += fmt.Sprintf("   %s %4.0f", step, f.Steps[step])
		}
		demo.Printf(d.Stdout, "%s\n", line)
	}
	return faults, nil
}

func (d *databaseRun) measureFault(ctx context.Context, f *DatabaseFault) error {
	demo.Sleep(ctx, 2*time.Second)
	members, err := d.db.AwaitWhole(ctx)
	if err != nil {
		return err
	}
	victim := members[0]
	if f.Role == "standby" {
		victim = members[1]
	}
	began := time.Now()
	if err := d.inject(ctx, f, d.Cluster.Hosts[slices.IndexFunc(d.Cluster.Hosts, func(h *devcluster.Host) bool { return h.Name == victim.Host })]); err != nil {
		return err
	}
	if _, err := d.db.AwaitWhole(ctx); err != nil {
		return err
	}
	from, until := d.watch.LongestGap(began)
	f.GapMs = demo.Ms(until.Sub(from))
	pool, err := d.Cluster.API.GetPool(ctx, &joulev1.GetPoolRequest{Job: database.Job})
	for _, m := range pool.GetMoves() {
		if at := []int64{from.UnixMicro(), m.SilentUs, m.RunsUs, d.watch.Promoted(from), until.UnixMicro()}; slices.IsSorted(at) {
			f.Steps = map[string]float64{}
			for i, step := range databaseSteps {
				f.Steps[step] = float64(at[i+1]-at[i]) / 1000
			}
		}
	}
	return err
}

// inject breaks a host, and mends it.
func (d *databaseRun) inject(ctx context.Context, f *DatabaseFault, h *devcluster.Host) error {
	switch f.What {
	case "killed":
		h.Link.Set(false, false) // a machine without power closes no connection
		err := h.PowerOff()
		demo.Sleep(ctx, databaseFaultFor)
		h.Link.Set(true, true)
		return errors.Join(err, h.Agent.Start(), d.Cluster.WaitHost(ctx, h))
	case "drained":
		return d.drainHost(ctx, h)
	}
	began := time.Now()
	h.Link.Set(f.What == "deaf", f.What == "unheard")
	defer h.Link.Set(true, true)
	demo.Sleep(ctx, databaseFaultFor)
	if f.Role == "standby" {
		return nil
	}
	return d.awaitPromotion(ctx, began)
}

// awaitPromotion waits for a new primary. On a busy machine, a slot lease can last up to 10 s.
func (d *databaseRun) awaitPromotion(ctx context.Context, since time.Time) error {
	for d.watch.Promoted(since) == 0 && ctx.Err() == nil {
		if time.Since(since) > time.Minute {
			return errors.New("no standby took over within a minute")
		}
		demo.Sleep(ctx, 50*time.Millisecond)
	}
	return ctx.Err()
}

func (d *databaseRun) report(ctx context.Context, dir string, faults []DatabaseFault) error {
	for _, file := range database.TaskLogs(dir, "pgbench.stdout.*") {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		for line := range strings.Lines(string(text)) {
			writer, n := "", 0
			if _, err := fmt.Sscan(line, &writer, &n); err == nil {
				d.watch.Acknowledged(writer, n)
			}
		}
	}
	h, err := d.watch.Finish(ctx)
	if err != nil {
		return err
	}
	var gaps []float64
	for _, f := range faults {
		if f.Role == "primary" {
			gaps = append(gaps, f.GapMs)
		}
	}
	g := gapsOf(gaps)
	r := Database{Acknowledged: map[string]int{}, Lost: h.Lost(), Primaries: len(h.Primaries), TwoPrimaries: h.TwoPrimaries(), P50: g.P50, P99: g.P99, Faults: faults}
	for writer, n := range h.Acknowledged {
		kind, _, _ := strings.Cut(writer, "-")
		r.Acknowledged[kind] += n
	}
	demo.Printf(d.Stdout, "\n")
	err = d.Command(ctx, "joule", "service", "status", database.Job)
	demo.Printf(d.Stdout, "acknowledged commits: %d through the gateway, %d by the private name; lost: %d\nprimaries: %d; two at once: %d\nwithout a write: p50 %.0f ms, p99 %.0f ms\n",
		r.Acknowledged["gateway"]+r.Acknowledged["watch"], r.Acknowledged["task"], r.Lost, r.Primaries, r.TwoPrimaries, r.P50, r.P99)
	if r.Lost+r.TwoPrimaries > 0 || r.Acknowledged["gateway"] == 0 || r.Acknowledged["task"] == 0 {
		err = errors.New("commits were lost, two primaries ran at once, or a pgbench committed nothing")
	}
	return errors.Join(err, demo.WriteJSON(filepath.Join(d.Out, "database.json"), r))
}
