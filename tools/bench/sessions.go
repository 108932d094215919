package bench

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/tools/bench/cluster"
)

// fleetFlags are those of `joule-bench sessions` and `failures`.
type fleetFlags struct {
	*flag.FlagSet
	hosts, least   *int
	profiles, path *string
}

func newFleetFlags(name string, errw io.Writer) fleetFlags {
	fs := flag.NewFlagSet("joule-bench "+name, flag.ContinueOnError)
	fs.SetOutput(errw)
	return fleetFlags{fs, fs.Int("hosts", 10_000, "leave out the cases with more hosts"), fs.Int("least", 0, "leave out the cases with fewer hosts"),
		fs.String("profiles", "", "directory for the servers' profiles"),
		fs.String("out", "build/bench-"+name+".json", "where the report goes")}
}

func (f fleetFlags) writeReport(report any) error {
	text, err := json.MarshalIndent(report, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(*f.path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(*f.path, append(text, '\n'), 0o644)
}

// sessions measures how many hosts three servers can hear: `make bench-sessions`.
func sessions(ctx context.Context, program string, args []string, out, errw io.Writer) error {
	flags := newFleetFlags("sessions", errw)
	each := flags.Duration("each", 10*time.Second, "length of one measurement")
	oneServer := flags.Bool("one-server", false, "leave out the cases with three servers")
	if err := flags.Parse(args); err != nil {
		return err
	}
	pooled := func(hosts int, leaderOnly bool) cluster.Layout {
		return cluster.Layout{Holders: hosts / 2, Standbys: hosts / 2, Slots: hosts / 2, LeaderOnly: leaderOnly}
	}
	var all []cluster.Beats
	_, _ = fmt.Fprintf(out, "%8s %7s %7s %6s %10s %8s %8s %14s %12s %11s %8s %6s\n", "EVERY MS", "HOSTS", "SERVERS", "WIRE", "ACKS/S", "P50 MS", "P99 MS", "SERVER µS/BEAT", "HOST µS/BEAT", "KIB/SESSION", "RESIDENT", "BUSY")
	old := pooled(200, false)
	old.Wire = cluster.HTTP2
	for _, layout := range []cluster.Layout{old, pooled(200, false), pooled(750, false), pooled(2000, false), pooled(2000, true),
		{Others: 10_000}, {Others: 10_000, LeaderOnly: true}, {Others: 10_000, LeaderOnly: true, Wire: cluster.Echo}} {
		if layout.Hosts() > *flags.hosts || layout.Hosts() < *flags.least || *oneServer && !layout.LeaderOnly {
			continue
		}
		f, err := cluster.StartFleet(ctx, []string{program}, layout, *flags.profiles)
		if err != nil {
			return err
		}
		b, err := f.Measure(max(*each, time.Second))
		if err := errors.Join(err, f.Stop()); err != nil {
			return err
		}
		all = append(all, b)
		_, _ = fmt.Fprintf(out, "%8d %7d %7d %6s %10.0f %8.1f %8.1f %14.1f %12.1f %11.1f %8.1f %5.0f%%\n",
			b.EveryMs, b.Hosts, b.Servers, b.Wire, b.PerS, b.P50Ms, b.P99Ms, b.CPUUs, b.HostUs, float64(b.Live)/1024, float64(b.Resident)/1024, 100*b.BusyPart)
	}
	return flags.writeReport(all)
}

// failures measures large failures, each at two sizes: `make bench-failures`.
func failures(ctx context.Context, program string, args []string, out, errw io.Writer) error {
	flags := newFleetFlags("failures", errw)
	if err := flags.Parse(args); err != nil {
		return err
	}
	report := map[string]cluster.Recovery{}
	for _, c := range []struct {
		name   string
		layout cluster.Layout
		fail   func(*cluster.Fleet) (cluster.Recovery, error)
	}{
		{"100 hosts with 300 slots lose their power", cluster.Layout{Holders: 100, Standbys: 20, Slots: 300}, (*cluster.Fleet).CutPower},
		// Their heartbeats take more than two cores have, so they ask for a longer term, as hostd does when answers are late.
		{"1,000 hosts with 3,000 slots lose their power", cluster.Layout{Holders: 1000, Standbys: 200, Slots: 3000, TermMs: 1500}, (*cluster.Fleet).CutPower},
		{"all servers restart under 1,000 hosts", cluster.Layout{Holders: 10, Standbys: 10, Slots: 30, Others: 980}, (*cluster.Fleet).RestartServers},
		{"all servers restart under 10,000 hosts", cluster.Layout{Holders: 100, Standbys: 100, Slots: 300, Others: 9800}, (*cluster.Fleet).RestartServers},
		{"the same, with all tries at once at one server", cluster.Layout{Others: 10_000, LeaderOnly: true}, (*cluster.Fleet).RestartServers},
	} {
		if c.layout.Hosts() > *flags.hosts || c.layout.Hosts() < *flags.least {
			continue
		}
		f, err := cluster.StartFleet(ctx, []string{program}, c.layout, *flags.profiles)
		if err != nil {
			return err
		}
		r, err := c.fail(f)
		if err := errors.Join(err, f.Stop()); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		report[c.name] = r
		_, _ = fmt.Fprintf(out, "%-48s over after %6.2f s, for hosts with pools after %.2f s, %d wrong moves\n", c.name, r.Seconds, cmp.Or(r.PoolSeconds, r.Seconds), r.WrongMoves)
	}
	return flags.writeReport(report)
}
