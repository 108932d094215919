package pooltorture

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/tools/pooltorture/check"
)

// Options say what to break.
type Options struct {
	Faults   int
	Seed     uint64
	Out      string // directory for the report, the record and the processes' logs; it is made anew
	Beater   string // the program that the tasks run
	Database bool   // jobs/postgres.nomad.hcl runs too, and is written to
	Programs devcluster.Programs
	Log      io.Writer
}

// ReportFile and RecordDir are in Out.
const (
	ReportFile = "report.json"
	RecordDir  = "record"
)

// Report is what a run has shown.
type Report struct {
	Seed    uint64         `json:"seed"`
	Seconds float64        `json:"seconds"`
	Faults  map[string]int `json:"faults"`
	// Stuck is how often a Nomad client hung and an operator had to step in: see stuck.go.
	Stuck int `json:"stuck"`
	*check.Result
}

const (
	hostCount    = 5
	startMax     = 3 * time.Minute
	overlapMin   = 2  // the limit on simultaneous faults starts here,
	overlapMax   = 5  // grows to this, and starts over
	recoverEvery = 25 // after this many faults the pools must recover
	betweenMax   = 1200 * time.Millisecond
	recoveryMax  = 3 * time.Minute // how long recovery may take
	stuckAfter   = 45 * time.Second
	closeMax     = time.Minute // for the leases to close in the end
)

type run struct {
	Options
	cluster *devcluster.Cluster
	hosts   []*target
	servers []*target
	began   time.Duration

	mu     sync.Mutex
	faults []check.Fault
	counts map[string]int
	logged map[string]bool // moves that are in the log already
	stuck  int             // interventions for hung Nomad clients
}

// Run starts a cluster, injects the faults and checks the record.
func Run(ctx context.Context, o Options) (rep *Report, err error) {
	if o.Out, err = filepath.Abs(o.Out); err != nil {
		return nil, err
	}
	if err := errors.Join(os.RemoveAll(o.Out), os.MkdirAll(filepath.Join(o.Out, RecordDir), 0o755)); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "joule-torture-") // short, for unix sockets go below it
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	r := &run{Options: o, counts: map[string]int{}, logged: map[string]bool{}}
	startCtx, cancel := context.WithTimeout(ctx, startMax)
	defer cancel()
	if err := r.start(startCtx, dir); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.cluster.Stop()) }()
	if err := r.awaitPools(startCtx); err != nil {
		return nil, err
	}
	finishDatabase, err := r.startDatabase(ctx, dir)
	if err != nil {
		return nil, err
	}
	made := check.Run{Pools: pools, From: clock()}
	r.began = made.From
	broken := r.breakAll(ctx)
	made.Until = clock()
	broken = errors.Join(broken, finishDatabase())
	made.Faults, made.Ahead = r.faults, time.Duration(time.Now().UnixNano())-clock()
	if err := errors.Join(writeJSON(filepath.Join(o.Out, RecordDir, check.RunFile), made), r.exportLedger(ctx)); err != nil {
		return nil, errors.Join(broken, err)
	}
	record, err := check.Read(filepath.Join(o.Out, RecordDir))
	if err != nil {
		return nil, errors.Join(broken, err)
	}
	rep = &Report{Seed: o.Seed, Seconds: (made.Until - made.From).Seconds(), Faults: r.counts, Stuck: r.stuck, Result: check.Check(record)}
	_, _ = fmt.Fprint(o.Log, rep) // it is in a file, too
	return rep, errors.Join(broken, writeJSON(filepath.Join(o.Out, ReportFile), rep))
}

// start starts the cluster and its pools.
func (r *run) start(ctx context.Context, dir string) (err error) {
	beats := filepath.Join(r.Out, RecordDir, check.BeatsDir)
	if err := errors.Join(os.Mkdir(beats, 0o777), os.Chmod(beats, 0o777), copyProgram(r.Beater, filepath.Join(beats, beaterName))); err != nil {
		return err
	}
	var hosts []devcluster.HostSpec
	for i := range hostCount {
		hosts = append(hosts, devcluster.HostSpec{Name: fmt.Sprint("h", i+1), Supplier: fmt.Sprint("lab", i%3+1), Class: "crowd", OwnNetwork: true,
			Offer:       &joulev1.Prices{BaseNusdPerHour: 360_000_000},
			ClientExtra: fmt.Sprintf("  host_volume %q {\n    path = %q\n  }\n", volume, beats)})
	}
	domain := ""
	if r.Database {
		domain = "joule.test"
	}
	r.cluster, err = devcluster.Start(ctx, devcluster.Config{GatewayDomain: domain, GatewayTCP: r.Database, Dir: dir, LogDir: filepath.Join(r.Out, "logs"), Programs: r.Programs,
		Servers: 3, ServerNetworks: true, ServerExtra: "fines {\n  mode    = \"on\"\n  silence = \"1m\"\n}\n", Hosts: hosts, Out: r.Log})
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.cluster.Stop())
		}
	}()
	for _, h := range r.cluster.Hosts {
		r.hosts = append(r.hosts, &target{name: h.Name, host: h, busy: map[part]bool{}})
	}
	for i, s := range r.cluster.Servers {
		r.servers = append(r.servers, &target{name: fmt.Sprint("s", i+1), server: s, busy: map[part]bool{}})
	}
	if err := r.cluster.Seed(ctx); err != nil {
		return err
	}
	for _, p := range pools {
		if err := r.submit(ctx, p); err != nil {
			return fmt.Errorf("submit job %s: %w", p.Name, err)
		}
	}
	return nil
}

// breakAll injects all faults, and waits for the pools to recover at intervals.
func (r *run) breakAll(ctx context.Context) error {
	rng := rand.New(rand.NewPCG(r.Seed, 0))
	// Settlement moves no slot for a while when several hosts are silent at once (T3). So the overlap varies:
	// a small one causes more failovers, a large one harder cases.
	overlap := overlapMin
	room := make(chan struct{}, overlap)
	var wg sync.WaitGroup
	defer wg.Wait()
	for n := range r.Faults {
		p := newPlan(rng, n+1)
		select {
		case room <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		hit, err := r.reserveTargets(ctx, &p)
		if err != nil {
			return err
		}
		taken := room
		wg.Go(func() {
			what := r.inject(ctx, &p, hit)
			r.release(hit, &p)
			<-taken
			r.logf("%s; %s", what, r.moves(ctx))
		})
		demo.Sleep(ctx, p.after)
		if (n+1)%recoverEvery == 0 || n+1 == r.Faults {
			wg.Wait()
			if err := r.awaitRecovery(ctx); err != nil {
				return err
			}
			overlap++
			if overlap > overlapMax {
				overlap = overlapMin
			}
			room = make(chan struct{}, overlap)
		}
	}
	return nil
}

// awaitRecovery waits until every slot is held and every standby is ready again.
func (r *run) awaitRecovery(ctx context.Context) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, recoveryMax)
	defer cancel()
	err := r.awaitPoolsWithin(ctx, stuckAfter)
	if err != nil {
		if helpErr := r.repairStuckClients(ctx); helpErr != nil {
			return errors.Join(err, helpErr)
		}
		err = r.awaitPools(ctx)
	}
	if err != nil {
		return fmt.Errorf("everything was mended %v ago: %w", time.Since(began).Round(time.Second), err)
	}
	r.logf("everything is back after %.1f s", time.Since(began).Seconds())
	return nil
}

func (r *run) logf(format string, args ...any) {
	_, _ = fmt.Fprintf(r.Log, "%8.1f s  %s\n", (clock() - r.began).Seconds(), fmt.Sprintf(format, args...))
}

func clock() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &t) // cannot fail for this clock
	return time.Duration(t.Nano())
}

func writeJSON(path string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(b, '\n'), 0o644)
}

func copyProgram(from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return errors.Join(os.WriteFile(to, b, 0o755), os.Chmod(to, 0o755))
}
