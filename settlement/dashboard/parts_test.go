package dashboard

import (
	"crypto/sha256"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestFormats(t *testing.T) {
	v := &visit{Now: time.Date(2026, 12, 23, 12, 0, 0, 0, time.UTC)}
	until := func(d time.Duration) string { return v.Until(v.Now.Add(d).UnixMilli()) }
	for _, c := range [][2]string{
		{usd(0), "$0.00"}, {usd(1), "<$0.0001"}, {usd(232_323), "$0.0002"}, {usd(5 * cent), "$0.05"}, {usd(999_995_000_000), "$1,000.00"},
		{usd(-120 * nano), "−$120.00"}, {exactUSD(math.MaxInt64), "$9,223,372,036.854775807"}, {allDigits(cent), "0.010000000"},
		{joule(24_082 * nano), "24,082 JOULE"}, {worth(24_082*nano, 5*cent), "$1,204.10"}, {worth(nano, 0), "1 JOULE"},
		{durations.Short(2321), "2.3 s"}, {durations.Short(3_660_000), "1 h 1 min"}, {cores(20), "0.02"}, {some(strings.Fields("a b c d e")), "a, b, c and 2 more"},
		{mainPrice(&joulev1.HostSummary{Offer: &joulev1.Prices{GpuNusdPerHour: nano}, GpuPrices: &joulev1.GpuPrices{Models: make([]*joulev1.GpuPrice, 1)}}), "up to $1.00 a GPU"},
		{processors(&joulev1.TaskReading{MilliCores: new(uint64(1500)), GpuBusyPercent: new(uint32(80))}), "1.50 cores, 80% GPU"},
		{grouped("10350 ms × 360000000 nUSD/h = 1035000.123456"), "10,350 ms × 360,000,000 nUSD/h = 1,035,000.123456"},
		{until(-time.Hour), "for 0 minutes"}, {until(80 * time.Minute), "for 1 hour"}, {until(8 * 24 * time.Hour), "until Thursday, 31 December"},
	} {
		if got := strings.ReplaceAll(c[0], noBreakSpace, " "); got != c[1] {
			t.Errorf("got %q, want %q", got, c[1])
		}
	}
}

func TestBarsAreStackedToScale(t *testing.T) {
	c := &chart{}
	c.add("a", false, "2026-12-23", 10*nano)
	c.add("b", false, "2026-12-23", 30*nano)
	c.add("a", false, "2026-12-01", 900*nano) // before the ten days
	p := c.plot("", 300, 234, 10, 3, time.Date(2026, 12, 23, 12, 0, 0, 0, time.UTC))
	if got, want := fmt.Sprint(p.Grid), "[{210 $0} {160 $10} {110 $20} {60 $30} {10 $40}]"; got != want {
		t.Errorf("grid %s, want %s", got, want)
	}
	if b := p.Bars; len(b) != 2 || b[0].Y != 160 || b[0].Height != 50 || b[1].Y != 10 || b[1].Height != 150 || !b[1].Today || b[1].X+b[1].Width > 300 {
		t.Errorf("bars %+v", b)
	}
}

func TestNewestPagesBackwards(t *testing.T) {
	for before, want := range map[string]string{"": "250 151 true", "151": "150 51 true", "101": "100 1 false"} {
		rows, earlier := newest(&visit{r: &http.Request{Form: map[string][]string{"before": {before}}}}, func(after uint32) (part []*joulev1.Fine, more bool) {
			for id := after + 1; id <= min(after+70, 250); id++ {
				part = append(part, &joulev1.Fine{Id: id})
			}
			return part, after+70 < 250
		})
		if got := fmt.Sprint(rows[0].Id, rows[len(rows)-1].Id, earlier); got != want {
			t.Errorf("before %q: %s, want %s", before, got, want)
		}
	}
}

func TestCookieIsPlainOnlyOnLoopback(t *testing.T) {
	for address, secure := range map[string]bool{"http://127.0.0.1:7433": false, "http://[::1]:7433": false, "http://localhost": false, "https://localhost": true, "http://joule.example.com": true} {
		if c := sessionCookie(httptest.NewRequest(http.MethodGet, address, nil)); c.Secure != secure || strings.HasPrefix(c.Name, "__Host-") != secure {
			t.Errorf("%s: %s", address, c)
		}
	}
}

func TestOnePersonCannotTakeAllStreams(t *testing.T) {
	var s streams
	n := 0
	for s.add("a") {
		n++
	}
	if s.remove("a"); n != streamsPerPerson || !s.add("b") || !s.add("a") {
		t.Errorf("%d streams for one person, then %v", n, s.byPerson)
	}
}

func TestHtmxIsUnchanged(t *testing.T) {
	sums, _ := files.ReadFile("static/htmx/SHA256SUMS")
	for _, name := range []string{"htmx.min.js", "hx-sse.min.js"} {
		script, err := files.ReadFile("static/htmx/" + name)
		if line := fmt.Sprintf("%x  %s\n", sha256.Sum256(script), name); err != nil || !strings.Contains(string(sums), line) {
			t.Errorf("SHA256SUMS lacks %q: %v", line, err)
		}
	}
}

func TestARunsPageShowsItsFiles(t *testing.T) {
	run := &joulev1.Run{Files: &joulev1.RunFiles{WritesLost: true}, Attempts: []*joulev1.RunAttempt{{Files: &joulev1.RunFiles{Detail: "<b>"}}, {}}}
	var page strings.Builder
	v := &visit{r: httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/runs", nil)}
	err := templates()["run"].ExecuteTemplate(&page, "main", data{"Visit": v, "Run": run, "Results": results{}, "IsNewest": true, "MayStop": false, "MayRetry": false, "Lines": nil, "Log": nil})
	if got := page.String(); err != nil || !strings.Contains(got, "writes are lost") || !strings.Contains(got, "says: &lt;b&gt;") {
		t.Errorf("got %s, %v", got, err)
	}
}
