// Package proxybench measures a user's way through joule's gateway and relay beside other
// proxies: all are real processes on this machine, in front of the same task. It also runs
// the test suites of gRPC and Connect along that way.
package proxybench

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/joulecloud/joule/tools/bench/proc"
)

var (
	out     = flag.String("out", "", "measure, and write the figures to this `FILE`")
	rounds  = flag.Int("rounds", 7, "how often each is measured, in turn")
	each    = flag.Duration("each", 700*time.Millisecond, "how long requests are counted in a round; the other parts take half of that")
	users   = flag.Int("users", 32, "how many users there are at once")
	only    = flag.String("only", "", "measure only those whose name matches this `regexp`, besides the task alone and nginx")
	down    = flag.Bool("downloads", true, "measure downloads, too")
	profile = flag.String("profile", "", "have the programs of Go leave CPU profiles in this `directory`")
)

// Figures are what one way came to: medians of the rounds.
type Figures struct {
	Name        string  `json:"name"`
	AddedP50Ms  float64 `json:"added_p50_ms"` // one user alone, above the task without a proxy
	AddedP99Ms  float64 `json:"added_p99_ms"`
	PerSecond   float64 `json:"requests_per_second"`
	CPUMicros   float64 `json:"cpu_us_per_request"` // of all processes of the way
	RelayMicros float64 `json:"relay_cpu_us_per_request,omitempty"`
	OfNginx     float64 `json:"cpu_of_nginx"` // as a multiple of nginx's, in the same round
	PostMicros  float64 `json:"cpu_us_per_post"`
	PostOfGet   float64 `json:"post_cpu_of_get"`
	MBPerSecond float64 `json:"mb_per_second"`
	CPUPerMB    float64 `json:"cpu_us_per_mb"`
}

// Report is build/bench/gateway.json.
type Report struct {
	Started time.Time `json:"started"`
	Machine string    `json:"machine"`
	Rounds  int       `json:"rounds"`
	Users   int       `json:"users"`
	Ways    []Figures `json:"ways"`
	Distant []Distant `json:"distant_downloads"`
}

// sample is one round of one way.
type sample struct {
	p50, p99, rate, cpu, relay, post, mb, mbCPU float64
}

// TestMeasure is run by make bench-gateway.
func TestMeasure(t *testing.T) {
	if *out == "" {
		t.Skip("measures only with -out FILE (make bench-gateway)")
	}
	requireOwnNetwork(t)
	ways := start(t)
	got := make([][]sample, len(ways))
	for round := range *rounds {
		for i := range ways {
			at := (i + round) % len(ways) // whoever comes first has no advantage
			got[at] = append(got[at], measure(t, ways[at]))
		}
	}
	r := Report{Started: time.Now().UTC(), Machine: hardware(), Rounds: *rounds, Users: *users}
	for i, w := range ways {
		median := func(of func(round int, s sample) float64) float64 {
			var v []float64
			for round, s := range got[i] {
				v = append(v, of(round, s))
			}
			slices.Sort(v)
			return math.Round(v[len(v)/2]*1000) / 1000
		}
		r.Ways = append(r.Ways, Figures{Name: w.name,
			AddedP50Ms:  median(func(n int, s sample) float64 { return s.p50 - got[0][n].p50 }),
			AddedP99Ms:  median(func(n int, s sample) float64 { return s.p99 - got[0][n].p99 }),
			PerSecond:   median(func(_ int, s sample) float64 { return s.rate }),
			CPUMicros:   median(func(_ int, s sample) float64 { return s.cpu }),
			RelayMicros: median(func(_ int, s sample) float64 { return s.relay }),
			OfNginx:     median(func(n int, s sample) float64 { return s.cpu / got[1][n].cpu }),
			PostMicros:  median(func(_ int, s sample) float64 { return s.post }),
			PostOfGet:   median(func(_ int, s sample) float64 { return s.post / max(s.cpu, 1) }),
			MBPerSecond: median(func(_ int, s sample) float64 { return s.mb }),
			CPUPerMB:    median(func(_ int, s sample) float64 { return s.mbCPU })})
	}
	if *down {
		r.Distant = measureDistant(t)
	}
	b, err := json.MarshalIndent(r, "", "  ")
	if err == nil {
		err = os.MkdirAll(filepath.Dir(*out), 0o755)
	}
	if err == nil {
		err = os.WriteFile(*out, append(b, '\n'), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	r.print(os.Stdout)
}

func measure(t *testing.T, w way) sample {
	t.Helper()
	var s sample
	alone := load(t, w.addr, getSmall, 1, *each/2)
	slices.Sort(alone.took)
	s.p50, s.p99 = quantile(alone.took, 0.5), quantile(alone.took, 0.99)

	before, relay := cpu(t, w.pids), cpu(t, w.relay)
	many := load(t, w.addr, getSmall, *users, *each)
	n := float64(len(many.took))
	s.rate = n / many.lasted.Seconds()
	s.relay = (cpu(t, w.relay) - relay) / n
	s.cpu = (cpu(t, w.pids)-before)/n + s.relay

	load(t, w.addr, postSmall, *users, *each/2) // the gateway reuses connections only for a busy task
	before = cpu(t, w.pids) + cpu(t, w.relay)
	posts := load(t, w.addr, postSmall, *users, *each)
	s.post = (cpu(t, w.pids) + cpu(t, w.relay) - before) / float64(len(posts.took))

	if !*down {
		return s
	}
	before = cpu(t, w.pids) + cpu(t, w.relay)
	big := load(t, w.addr, getBig, 2, *each/2)
	mb := float64(big.bytes) / 1e6
	s.mb = mb / big.lasted.Seconds()
	s.mbCPU = (cpu(t, w.pids) + cpu(t, w.relay) - before) / mb
	return s
}

// cpu is the processor time of processes and all below them, in µs.
func cpu(t *testing.T, pids []int) float64 {
	t.Helper()
	d, err := proc.TreeCPU(pids...)
	if err != nil {
		t.Fatal(err)
	}
	return float64(d.Microseconds())
}

// quantile is of sorted durations, in ms.
func quantile(d []time.Duration, q float64) float64 {
	return float64(d[int(q*float64(len(d)-1))]) / float64(time.Millisecond)
}

func (r *Report) print(w io.Writer) {
	_, _ = fmt.Fprintf(w, "\n%s; %d rounds, medians; latency of one user, the rest with %d\n", r.Machine, r.Rounds, r.Users)
	tab := tabwriter.NewWriter(w, 0, 8, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprintln(tab, "\tadded p50 ms\tadded p99 ms\trequests/s\tcpu µs/request\tx nginx\tPOST/GET\tMB/s\tcpu µs/MB\t")
	for _, f := range r.Ways {
		_, _ = fmt.Fprintf(tab, "%s\t%.3f\t%.3f\t%.0f\t%.1f\t%.2f\t%.2f\t%.0f\t%.0f\t\n", f.Name, f.AddedP50Ms, f.AddedP99Ms, f.PerSecond, f.CPUMicros, f.OfNginx, f.PostOfGet, f.MBPerSecond, f.CPUPerMB)
	}
	_ = tab.Flush()
	for _, f := range r.Ways {
		if f.RelayMicros > 0 {
			_, _ = fmt.Fprintf(w, "of %s the relay's part is %.1f µs a request\n", f.Name, f.RelayMicros)
		}
	}
	for _, d := range r.Distant {
		_, _ = fmt.Fprintf(w, "one download over %v of round trip, %s: %.1f MB/s, %.2f of plain TCP\n", distantRoundTrip, d.Name, d.MBPerSecond, d.OfTCP)
	}
}

func hardware() string {
	name := runtime.GOARCH
	b, _ := os.ReadFile("/proc/cpuinfo")
	for line := range strings.Lines(string(b)) {
		if k, v, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(k) == "model name" {
			name = strings.TrimSpace(v)
			break
		}
	}
	return fmt.Sprintf("%d cores of %s", runtime.NumCPU(), name)
}
