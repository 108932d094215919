// Package demo runs the main jobs end to end on a cluster of its own: two
// suppliers, one customer, one job whose tasks run on both, an exact bill, and
// beside it the run times measured from outside; then a service whose host dies,
// how it goes on, and the fine that its supplier pays.
package demo

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/cli/outside"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/jobs"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// DifferenceMax is how far a billed wall time may be from the outside one.
const DifferenceMax = time.Millisecond

// Options are what the demo can be told.
type Options struct {
	Crowd      time.Duration // how long the task runs on crowd hardware
	Datacenter time.Duration // and on datacenter hardware
	Repeat     int           // tasks per class, all at once
	Load       bool          // busy loops on every core meanwhile
	Job        string        // the job file
	Out        string        // where bill.json, logs and the journal go
	Gateway    time.Duration // have users come through a gateway for so long, in place of the demo
	Capacity   bool          // have the users of a service become more and fewer, in place of the demo
	Failovers  int           // run so many of them in place of the demo
	Deploys    int           // deploy so many versions of a service in use, in place of the demo
	Database   int           // break the host of PostgreSQL's primary so often, in place of the demo
	NoPeers    bool          // a measurement leaves out its comparison with plain Nomad or HAProxy
	Serve      string        // be the demo's service at this address, and nothing else
	Programs   devcluster.Programs
}

// Limits of what the demo takes: a bounded load.
const (
	durationMax = 10 * time.Minute
	repeatMax   = 100

	failoversMax = 1000
)

// ParseOptions reads the demo's command line, and prints --help to help.
func ParseOptions(args []string, help io.Writer) (Options, error) {
	var o Options
	fs := flag.NewFlagSet("joule demo", flag.ContinueOnError)
	fs.DurationVar(&o.Crowd, "crowd", 2320*time.Millisecond, "how long the task runs on the crowd host")
	fs.DurationVar(&o.Datacenter, "datacenter", 4190*time.Millisecond, "how long the task runs on the datacenter host")
	fs.IntVar(&o.Repeat, "repeat", 1, "number of concurrent tasks on each host class")
	fs.BoolVar(&o.Load, "load", false, "keep every core busy during the demo")
	fs.StringVar(&o.Job, "job", "", "the job file (default: jobs/"+jobs.TwoSuppliersFile+", which is built in)")
	fs.StringVar(&o.Out, "out", "build/demo", "directory for bill.json, logs and the journal")
	fs.StringVar(&o.Serve, "serve", "", "internal: run as the demo's sample service at this `address`")
	fs.IntVar(&o.Failovers, "failovers", 0, "instead of the demo, measure this many failovers of a service")
	fs.DurationVar(&o.Gateway, "gateway", 0, "instead of the demo, send requests through a gateway for this long while hosts fail")
	fs.BoolVar(&o.Capacity, "capacity", false, "instead of the demo, measure autoscaling as a service's load grows tenfold, falls and stops")
	fs.IntVar(&o.Deploys, "deploys", 0, "instead of the demo, deploy this many good and bad versions of a service under load")
	fs.IntVar(&o.Database, "database", 0, "instead of the demo, fail the host of PostgreSQL's primary this many times while clients write")
	fs.BoolVar(&o.NoPeers, "no-peers", false, "measure only Joule, without the comparison with plain Nomad or HAProxy")
	o.Programs.Flags(fs)
	if err := devcluster.ParseFlags(fs, args, help, "run a job, and show its bill, a failover and a fine", "Starts a temporary cluster on this machine, and stops it afterwards. Example: joule demo --repeat 20 --load"); err != nil {
		return o, err
	}
	return o, o.validate(fs.Args())
}

func (o *Options) validate(rest []string) error {
	var errs []error
	for _, d := range []struct {
		name  string
		value time.Duration
	}{{"crowd", o.Crowd}, {"datacenter", o.Datacenter}, {"gateway", o.Gateway}} {
		if d.value < 0 || d.value > durationMax {
			errs = append(errs, fmt.Errorf("-%s: want 0s to %s, got %s", d.name, durationMax, d.value))
		}
	}
	if o.Repeat < 1 || o.Repeat > repeatMax {
		errs = append(errs, fmt.Errorf("-repeat: want 1 to %d, got %d", repeatMax, o.Repeat))
	}
	if o.Failovers < 0 || o.Failovers > failoversMax {
		errs = append(errs, fmt.Errorf("-failovers: want 0 to %d, got %d", failoversMax, o.Failovers))
	}
	if o.Deploys < 0 || o.Deploys > repeatMax {
		errs = append(errs, fmt.Errorf("-deploys: want 0 to %d, got %d", repeatMax, o.Deploys))
	}
	if o.Database < 0 || o.Database > repeatMax {
		errs = append(errs, fmt.Errorf("-database: want 0 to %d, got %d", repeatMax, o.Database))
	}
	if len(rest) > 0 {
		errs = append(errs, fmt.Errorf("unexpected arguments: %q", rest))
	}
	return errors.Join(errs...)
}

// Scenario is one run of a demo: its cluster, and the steps that all demos share.
type Scenario struct {
	Options
	Stdout         io.Writer
	Cluster        *devcluster.Cluster
	ServersStarted time.Time
	leases         int    // how many the job makes
	dir            string // for job files; "": beside Job
	program        string // see ServeProgram
}

// Prepare finds the programs and the job file, and removes the last demo's output.
func (o *Options) Prepare() (err error) {
	if err := o.Programs.Resolve(); err != nil {
		return err
	}
	if o.Job != "" {
		if o.Job, err = filepath.Abs(o.Job); err != nil {
			return err
		}
		if _, err := os.Stat(o.Job); err != nil {
			return fmt.Errorf("-job: %w", err)
		}
	}
	return clearOutput(o.Out)
}

// Supervise prepares a demo and calls body with a directory for its cluster. It leaves nothing
// running; see devcluster.Programs.Supervise.
func (o *Options) Supervise(ctx context.Context, body func(dir string) error) error {
	if err := o.Prepare(); err != nil {
		return err
	}
	err := o.Programs.Supervise(ctx, "joule-demo-", func(dir string) error {
		err := body(dir)
		if err != nil && errors.Is(ctx.Err(), context.Canceled) {
			return errors.New("the demo was interrupted")
		}
		return err
	})
	return errors.Join(err, o.RecordOutput())
}

// RecordOutput notes what a demo has written, so that the next one may remove it.
func (o *Options) RecordOutput() error { return recordOutput(o.Out) }

// Run runs the demo and stops everything that it started.
func Run(ctx context.Context, o Options, out io.Writer) error {
	if o.Serve != "" {
		return serve(ctx, o.Serve)
	}
	return o.Supervise(ctx, func(dir string) error {
		d := &Scenario{Options: o, Stdout: out, leases: 2 * o.Repeat}
		return d.runIn(ctx, dir)
	})
}

// runIn starts a cluster in dir, plays the demo on it, stops it and audits its journal.
func (d *Scenario) runIn(ctx context.Context, dir string) (err error) {
	if d.Job == "" {
		d.Job, err = jobs.Write(jobs.TwoSuppliersFile, dir)
		if err != nil {
			return err
		}
	}
	d.dir = dir
	d.Programs.SayReduced(d.Stdout)
	program, stopServing, err := ServeProgram(d.Programs.Joule)
	if err != nil {
		return err
	}
	defer stopServing()
	d.program = program
	d.Cluster, err = devcluster.StartServers(ctx, devcluster.Config{
		Dir: dir, LogDir: filepath.Join(d.Out, "logs"), Programs: d.Programs, Hosts: devcluster.TwoHosts(), ServerExtra: finesOn, Out: d.Stdout,
		Reachable: []string{program},
	})
	if err != nil {
		return err
	}
	d.ServersStarted = time.Now()
	bill, runErr := d.play(ctx)
	journal := filepath.Join(d.Out, "journal")
	stopErr := d.Cluster.Stop()
	copyErr := os.CopyFS(journal, os.DirFS(filepath.Join(d.Cluster.ServerDataDir(), "journal")))
	if err := errors.Join(runErr, stopErr, copyErr); err != nil {
		return err
	}
	// The history stays behind, to be audited by anyone.
	if err := d.commands(ctx, [][]string{{"joule", "audit", journal, "--receipt", filepath.Join(d.Out, receiptFile)}}); err != nil {
		return err
	}
	if err := d.verifyOffline(ctx); err != nil {
		return err
	}
	d.printSummary(bill)
	return nil
}

// play is what customer, suppliers and operator type. Nomad places nothing on a
// host without an offer, so these come first.
func (d *Scenario) play(ctx context.Context) (*Bill, error) {
	Printf(d.Stdout, "\n")
	err := d.commands(ctx, [][]string{
		{"joule", "customer", "create", "acme"},
		{"joule", "deposit", "--ref", "pay_123", "acme", "5"},
		{"joule", "mint", "--ref", "genesis", "1000"},
		{"joule", "rate", "set", "0.05"},
		{"joule", "policy", "set", "--fee", "2%", "--slice", "60s"},
		{"joule", "offer", "set", "--base", "0.36", "--cpu", "0.04", "--memory", "0.005", "--standby", "30%", "crowd-1"},
		{"joule", "offer", "set", "--base", "0.90", "--cpu", "0.09", "--memory", "0.01", "--standby", "30%", "dc-1"},
	})
	if err != nil {
		return nil, err
	}
	if err := d.requireStakes(ctx); err != nil {
		return nil, err
	}
	if err := d.Cluster.StartHosts(ctx); err != nil {
		return nil, err
	}
	Printf(d.Stdout, "\n")
	bill, err := d.billJob(ctx)
	if err != nil {
		return nil, err
	}
	bill.Failover, err = d.failover(ctx)
	if err != nil {
		return nil, err
	}
	bill.Fine, err = d.awaitFine(ctx)
	if err != nil {
		return nil, err
	}
	if err := d.saveReceipts(ctx, bill); err != nil {
		return nil, err
	}
	return bill, WriteJSON(filepath.Join(d.Out, "bill.json"), bill)
}

// billJob runs the job and prints its bill, beside a measurement from outside where the machine allows one.
func (d *Scenario) billJob(ctx context.Context) (*Bill, error) {
	observer, whyNot := d.startObserver(ctx)
	err := d.runJob(ctx)
	var runs []outside.Run
	if observer != nil {
		err = errors.Join(err, observer.Stop())
	}
	if observer != nil && err == nil {
		runs, err = observer.Runs("joule", "sleep")
	}
	if err != nil {
		return nil, err
	}
	if err := d.joule(ctx, "bill", "acme"); err != nil {
		return nil, err
	}
	return d.report(ctx, runs, whyNot)
}

// startObserver starts to trace the kernel's events, or says why a bill can't be compared with them.
func (d *Scenario) startObserver(ctx context.Context) (observer *outside.Observer, whyNot string) {
	if d.Programs.Reduced != "" {
		return nil, "that needs containers"
	}
	host, err := d.Cluster.Hosts[0].Hostd().Host(ctx)
	if err != nil {
		return nil, err.Error()
	}
	if host.Metering != hostapi.MeteringStamped {
		return nil, "the kernel gives no time stamps here, as in a network or PID namespace, so billed times may be late by milliseconds"
	}
	observer, err = outside.Start()
	if err != nil {
		return nil, "tracefs can't be used: " + err.Error()
	}
	return observer, ""
}

// runJob submits the job and waits until every lease is closed.
func (d *Scenario) runJob(ctx context.Context) (err error) {
	if d.Load {
		stop, err := busyLoops()
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, stop()) }()
	}
	err = d.Command(ctx, "nomad", "job", "run", "-detach",
		"-var", fmt.Sprintf("crowd=%g", d.Crowd.Seconds()),
		"-var", fmt.Sprintf("datacenter=%g", d.Datacenter.Seconds()),
		"-var", fmt.Sprintf("repeat=%d", d.Repeat), d.Job)
	if err != nil {
		return err
	}
	// Starting a task takes up to half a second of a core, more under load.
	budget := max(d.Crowd, d.Datacenter) + 30*time.Second + time.Duration(d.leases)*2*time.Second
	waitCtx, cancel := context.WithTimeout(ctx, budget)
	defer cancel()
	return d.waitClosed(waitCtx)
}

// waitClosed returns when the job's leases are all there and closed.
func (d *Scenario) waitClosed(ctx context.Context) error {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		r, err := d.Cluster.API.ListLeases(ctx, &joulev1.ListLeasesRequest{Customer: "acme"})
		if err != nil {
			return err
		}
		closed := 0
		for _, l := range r.Leases {
			if l.State == "closed" {
				closed++
			}
		}
		if closed >= d.leases {
			return nil
		}
		if err := d.failedAllocation(ctx); err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("%d of %d leases are closed: %w; see %s", closed, d.leases, ctx.Err(), filepath.Join(d.Out, "logs"))
		}
	}
}

// failedAllocation reports the first allocation that failed, in Nomad's words.
func (d *Scenario) failedAllocation(ctx context.Context) error {
	q := (&api.QueryOptions{Namespace: "acme"}).WithContext(ctx)
	allocs, _, err := d.Cluster.NomadAPI.Allocations().List(q)
	if err != nil {
		return err
	}
	for _, a := range allocs {
		if a.ClientStatus != api.AllocClientStatusFailed {
			continue
		}
		var why []string
		for _, st := range a.TaskStates {
			for _, e := range st.Events {
				why = append(why, e.Type+": "+e.DisplayMessage)
			}
		}
		return fmt.Errorf("allocation %s failed:\n  %s", a.ID, strings.Join(why, "\n  "))
	}
	return nil
}

func (d *Scenario) joule(ctx context.Context, args ...string) error {
	return d.Command(ctx, "joule", args...)
}

// commandLimit bounds one command of a demo.
const commandLimit = 2 * time.Minute

// commands runs set-up commands. It shows their output only if one fails.
func (d *Scenario) commands(ctx context.Context, list [][]string) error {
	for _, words := range list {
		var output strings.Builder
		if err := d.command(ctx, &output, words[0], words[1:]...); err != nil {
			return fmt.Errorf("%w\n%s", err, output.String())
		}
	}
	return nil
}

// Command shows a command as a person would type it and runs it.
func (d *Scenario) Command(ctx context.Context, name string, args ...string) error {
	err := d.command(ctx, d.Stdout, name, args...)
	Printf(d.Stdout, "\n")
	return err
}

func (d *Scenario) command(ctx context.Context, output io.Writer, name string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, commandLimit)
	defer cancel()
	shown := append([]string{name}, args...)
	for i, a := range shown {
		if strings.Contains(a, " ") {
			shown[i] = "'" + a + "'"
		}
		if filepath.Dir(a) == d.jobDir() {
			shown[i] = filepath.Join("jobs", filepath.Base(a))
		}
	}
	Printf(d.Stdout, "$ %s\n", strings.Join(shown, " "))
	path := d.Programs.Joule
	if name == "nomad" {
		path = d.Programs.Nomad
	}
	cmd := exec.CommandContext(ctx, path, args...)
	env := d.Cluster.FrontEnv("acme")
	if slices.ContainsFunc(args, isPlainJob) {
		env = d.Cluster.Env()
	}
	cmd.Env = append(env, "NOMAD_CLI_NO_COLOR=1", "NOMAD_CLI_SHOW_HINTS=false")
	cmd.Stdout, cmd.Stderr = output, output
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w", strings.Join(shown, " "), errors.Join(ctx.Err(), err))
	}
	return nil
}

// isPlainJob reports whether a file is the job without Joule, which only Nomad's own address takes.
func isPlainJob(file string) bool { return filepath.Base(file) == jobs.DeployPlainFile }

// jobDir is where built-in jobs are written. That is never beside a job file of the user's.
func (d *Scenario) jobDir() string { return cmp.Or(d.dir, filepath.Dir(d.Job)) }
