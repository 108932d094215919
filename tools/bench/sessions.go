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
	"time"

	"github.com/joulecloud/joule/tools/bench/cluster"
	"github.com/joulecloud/joule/tools/bench/workload"
)

// sessions measures how many hosts three servers can hear, as `joule-bench sessions` and
// `make bench-sessions` do.
func sessions(ctx context.Context, program string, args []string, out, errw io.Writer) (err error) {
	fs := flag.NewFlagSet("joule-bench sessions", flag.ContinueOnError)
	fs.SetOutput(errw)
	each := fs.Duration("each", 10*time.Second, "length of one measurement")
	most := fs.Int("hosts", 10_000, "how many hosts there are at most")
	profiles := fs.String("profiles", "", "directory for the servers' CPU profiles")
	path := fs.String("out", "build/bench-sessions.json", "where the report goes")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if *most < 2 || *most > 20_000 || *each < time.Second {
		return errors.New("want -hosts from 2 to 20000, and -each from 1s on")
	}
	spec := workload.Spec{Leases: *most, Hosts: *most, Suppliers: *most, Customers: 1, StepMs: 1000, Members: true}
	var all []cluster.Beats
	_, err = fmt.Fprintf(out, "%8s %7s %10s %8s %8s %14s %12s %11s %8s %6s\n", "EVERY", "HOSTS", "ACKS/S", "P50 MS", "P99 MS", "SERVER µS/BEAT", "HOST µS/BEAT", "KIB/SESSION", "RESIDENT", "BUSY")
	for _, every := range []time.Duration{100 * time.Millisecond, time.Second} {
		c, serr := cluster.Start(ctx, cluster.Config{Program: []string{program}, Spec: spec, Servers: 3, Profiles: *profiles})
		if err = errors.Join(err, serr); err != nil {
			return err
		}
		err = errors.Join(c.Sessions(every, *each, func(b cluster.Beats) {
			all = append(all, b)
			_, _ = fmt.Fprintf(out, "%8s %7d %10.0f %8.1f %8.1f %14.1f %12.1f %11.1f %8.1f %5.0f%%\n", every, b.Hosts, b.PerS, b.P50Ms, b.P99Ms, b.CPUUs, b.HostUs, float64(b.Live)/1024, float64(b.Resident)/1024, 100*b.BusyPart)
		}), c.Stop())
		if err != nil {
			return err
		}
	}
	text, err := json.MarshalIndent(all, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(*path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(*path, append(text, '\n'), 0o644)
}
