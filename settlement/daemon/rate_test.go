package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/loopback"
)

func TestRateBlock(t *testing.T) {
	cfg, err := load(t, `
data_dir = "/var/lib/joule"
rate {
  interval  = "30s"
  deviation = "2%"
  source "one" {
    url    = "https://one.example/price"
    path   = "data.0.price"
    weight = 3
  }
  source "two" {
    url       = "https://two.example/price"
    path      = "usd"
    time_path = "at"
    timeout   = "2s"
  }
}`)
	if err != nil {
		t.Fatal(err)
	}
	f, err := cfg.Rate.feed()
	if err != nil {
		t.Fatal(err)
	}
	if f.Interval != 30*time.Second || f.Rules.DeviationPPM != 20_000 || f.Rules.MinSources != 2 || f.Rules.MaxAgeMs != 120_000 ||
		len(f.Sources) != 2 || f.Sources[0].Weight != 3 || f.Sources[1].Weight != 1 || f.Sources[1].TimePath != "at" || f.Sources[1].Timeout != 2*time.Second {
		t.Errorf("got %+v", f)
	}
}

func TestRateBlockFaults(t *testing.T) {
	_, err := load(t, `
data_dir = "/var/lib/joule"
rate {
  interval    = "soon"
  min_sources = 0
  move        = "a bit"
  source "one" {
    url    = "http://one.example/price"
    path   = ""
    weight = 0
  }
}`)
	if err == nil {
		t.Fatal("got no error")
	}
	for _, want := range []string{"rate:", "interval", "soon", "min_sources", "move", "a bit", "http://one.example/price", "path", "weight"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s in it", err, want)
		}
	}
}

// The leader asks its sources and sets the rate; a price that is wrong for a
// moment pauses payments for that moment.
func TestRunSetsTheRate(t *testing.T) {
	var price atomic.Value
	price.Store("0.0625")
	var urls []string
	for range 2 {
		ts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if _, err := fmt.Fprintf(w, `{"usd":%q}`, price.Load()); err != nil {
				t.Error(err)
			}
		}))
		defer ts.Close()
		urls = append(urls, ts.URL)
	}
	listen, raft := testkit.Must(loopback.Reserve()), testkit.Must(loopback.Reserve())
	cfg, err := load(t, fmt.Sprintf(`
name      = "s1"
data_dir  = %q
listen    = %q
raft_addr = %q
rate {
  interval = "1s"
  source "a" {
    url  = %q
    path = "usd"
  }
  source "b" {
    url  = %q
    path = "usd"
  }
}`, t.TempDir(), listen, raft, urls[0], urls[1]))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	done := make(chan error, 1)
	go func() { done <- Run(ctx, cfg, "test", slog.New(slog.DiscardHandler), nil) }()
	api, err := client.Dial("http://"+listen, "")
	if err != nil {
		t.Fatal(err)
	}
	until := func(what string, ok func(*joulev1.GetStatusResponse) bool) {
		t.Helper()
		for ctx.Err() == nil {
			if st, err := api.GetStatus(ctx, &joulev1.GetStatusRequest{}); err == nil && ok(st) {
				return
			}
			time.Sleep(20 * time.Millisecond)
		}
		t.Errorf("%s: not within a minute", what)
	}
	until("a rate", func(st *joulev1.GetStatusResponse) bool { return st.RateNusdPerJoule == 62_500_000 })
	paused := func(want bool) func(*joulev1.GetStatusResponse) bool {
		return func(*joulev1.GetStatusResponse) bool {
			r, err := api.ListRates(ctx, &joulev1.ListRatesRequest{})
			return err == nil && (r.State.Paused != "") == want
		}
	}
	time.Sleep(2 * time.Second) // for the guard's average
	price.Store("0.625")
	until("doubt", paused(true))
	price.Store("0.0625")
	until("payments going on", paused(false))
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
