// Pagebench times the dashboard's pages over HTTP, on a real server with a long history and on
// one with a tenth of its days.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"text/tabwriter"
	"time"
)

func main() {
	days := flag.Int("days", 400, "of the long history")
	jobs := flag.Int("jobs", 250, "that run each day, with 10 leases each")
	rounds := flag.Int("rounds", 21, "requests for each page")
	settle := flag.Duration("settle", 70*time.Second, "wait until both indexes have written their last batch")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Stdout, *days, *jobs, *rounds, *settle)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "pagebench:", err)
		os.Exit(1)
	}
}

// pages has those of the largest customer and supplier, and a bill of a small customer.
func pages() []string {
	month := time.Now().UTC().Format("2006-01")
	return []string{"/", "/customers", "/suppliers", "/hosts", "/money", "/orders", "/report?by=job", "/search?q=job-7", "/leases/1",
		"/customers/c0", "/customers/c0/jobs", "/customers/c0/job?name=job-0", "/customers/c0/report?by=day,job", "/customers/c0/report?by=supplier",
		"/customers/c0/bills", "/customers/c0/bills/" + month, "/customers/c1/bills/" + month,
		"/suppliers/s0", "/suppliers/s0/hosts", "/suppliers/s0/hosts/h0", "/suppliers/s0/report?by=job", "/suppliers/s0/stake", "/suppliers/s0/payouts"}
}

func run(ctx context.Context, out io.Writer, days, jobs, rounds int, settle time.Duration) (err error) {
	if days < 10 || jobs < 1 || rounds < 1 {
		return fmt.Errorf("-days, -jobs, -rounds: want at least 10, 1 and 1, got %d, %d and %d", days, jobs, rounds)
	}
	var sites [2]site
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	say := func(format string, args ...any) { _, _ = fmt.Fprintf(table, format+"\n", args...) } // Flush reports errors
	for i, days := range []int{days / 10, days} {
		s := &sites[i]
		defer func() { err = errors.Join(err, s.close()) }()
		if err := s.start(ctx, days, jobs); err != nil {
			return err
		}
		say("%d leases, %d days × jobs: indexed in %.1f s, %d MB", days*jobs*leasesPerJob, days*jobs, s.indexing.Seconds(), s.indexBytes/1e6)
	}
	pause(ctx, settle)
	say("page\ta tenth, median ms\tall, median ms\tslowest\tratio")
	for _, page := range pages() {
		var ms [2][]float64
		for n := range 2 * rounds { // by turns, so that both meet the same noise
			took, err := sites[n%2].get(ctx, page)
			if err != nil {
				return err
			}
			ms[n%2] = append(ms[n%2], took.Seconds()*1000)
		}
		slices.Sort(ms[0])
		slices.Sort(ms[1])
		short, long := ms[0][rounds/2], ms[1][rounds/2]
		say("%s\t%.1f\t%.1f\t%.1f\t%.2f", page, short, long, ms[1][rounds-1], long/short)
	}
	return table.Flush()
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
