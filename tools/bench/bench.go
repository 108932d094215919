// Package bench is `make bench`: it measures how many usage records three servers settle.
//
// The records come in an order that defeats caches, and every lease's charge is then checked by an independent
// calculation. The cluster is three processes with mutual TLS and fsync, and two more simulate the hosts. Leases are
// written directly to the log, and the servers' background check of the journal is off.
package bench

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/joulecloud/joule/tools/bench/cluster"
	"github.com/joulecloud/joule/tools/bench/workload"
)

type config struct {
	leases int
	rounds int           // measurements of each batch size; the figures are medians
	each   time.Duration // of one measurement
	expect int           // records per second that the prepared batches last for
	seals  bool
	out    string
}

// batches are the numbers of records in a batch, by the suffix of their figures' names.
var batches = []struct {
	records int
	suffix  string
}{{1024, ""}, {64, "_batch64"}}

// recordsInFlight is how many records are on their way to the cluster at once.
const recordsInFlight = 32 * 1024

// Main is the program. It returns the exit code.
func Main(ctx context.Context, args []string, in io.Reader, out, errw io.Writer) int {
	var err error
	switch {
	case slices.Equal(args[1:], []string{"server"}):
		err = cluster.Server(ctx, in, out)
	case slices.Equal(args[1:], []string{"client"}):
		err = cluster.Client(ctx, in, out)
	default:
		err = run(ctx, args[1:], out, errw)
	}
	if err != nil {
		_, _ = fmt.Fprintln(errw, "joule-bench: error:", err)
		return 1
	}
	return 0
}

func parse(args []string, errw io.Writer) (config, error) {
	cfg := config{rounds: 3, each: 10 * time.Second, expect: 500_000}
	fs := flag.NewFlagSet("joule-bench", flag.ContinueOnError)
	fs.SetOutput(errw)
	quick := fs.Bool("quick", false, "run for a few seconds; the figures mean nothing")
	fs.IntVar(&cfg.leases, "leases", 1_000_000, "open leases")
	fs.BoolVar(&cfg.seals, "seals", false, "the servers also derive the log of receipts")
	fs.StringVar(&cfg.out, "out", "build/bench.json", "where the report goes")
	if err := fs.Parse(args); err != nil {
		return cfg, err
	}
	if *quick {
		cfg.leases, cfg.rounds, cfg.each, cfg.expect = 5000, 1, 200*time.Millisecond, 100_000
	}
	switch {
	case fs.NArg() > 0:
		return cfg, fmt.Errorf("unexpected argument %q", fs.Arg(0))
	case cfg.leases < 1000:
		return cfg, fmt.Errorf("leases: want at least 1000, got %d", cfg.leases)
	}
	return cfg, nil
}

func run(ctx context.Context, args []string, out, log io.Writer) error {
	cfg, err := parse(args, log)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(cfg.out), 0o755); err != nil {
		return err
	}
	measured := samples{}
	if err := measured.measure(ctx, cfg, log); err != nil {
		return err
	}

	report := map[string]any{}
	report["machine"], report["features"] = machine()
	for name, values := range measured {
		slices.Sort(values)
		report[name] = values[len(values)/2]
	}
	text, err := json.MarshalIndent(report, "", "  ")
	if err != nil {
		return err
	}
	_, _ = fmt.Fprintf(out, "%s\n", text)
	return os.WriteFile(cfg.out, append(text, '\n'), 0o644)
}

// samples has each round's value of each figure.
type samples map[string][]float64

func (s samples) add(name string, value float64) { s[name] = append(s[name], value) }

func (s samples) measure(ctx context.Context, cfg config, log io.Writer) (err error) {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	spec := workload.Sized(cfg.leases)
	_, _ = fmt.Fprintf(log, "opening %d leases on three servers\n", cfg.leases)
	c, err := cluster.Start(ctx, cluster.Config{Program: []string{program}, Spec: spec, Servers: 3, Clients: 2, Seals: cfg.seals})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	p50, p99, err := c.Commands(ctx, min(500, cfg.leases/250))
	if err != nil {
		return err
	}
	s.add("command_ms_p50", p50)
	s.add("command_ms_p99", p99)

	for round := range cfg.rounds {
		_, _ = fmt.Fprintf(log, "round %d of %d\n", round+1, cfg.rounds)
		if err := s.round(ctx, cfg, c); err != nil {
			return err
		}
	}
	return c.Check(ctx)
}

func (s samples) round(ctx context.Context, cfg config, c *cluster.Cluster) error {
	for _, b := range batches {
		syscall.Sync() // what the last run left in the page cache isn't written in this one
		load, err := c.Run(b.records, recordsInFlight/b.records, cfg.each, cfg.expect)
		if err != nil {
			return fmt.Errorf("cluster: batches of %d: %w", b.records, err)
		}
		s.add("cluster_records_per_s"+b.suffix, load.PerS)
		s.add("cluster_cpu_us_per_record"+b.suffix, load.CPUUs+load.ClientCPUUs)
		s.add("ack_ms_p50"+b.suffix, load.P50Ms)
		s.add("ack_ms_p99"+b.suffix, load.P99Ms)
	}
	return nil
}
