package mapper

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestBrokenHostFailsNoInput(t *testing.T) {
	notFound := func(string) (int, string) { return http.StatusNotFound, "no such model" }
	overloaded := func(string) (int, string) { return http.StatusTooManyRequests, "" }
	for name, c := range map[string]struct {
		broken program
		packed bool
		inputs int
	}{
		"beside a good one":            {brokenDisk, false, 200},
		"it rejects inputs":            {notFound, false, 200},
		"it is always busy":            {overloaded, false, 200},
		"it has all workers":           {brokenDisk, true, 200},
		"it has all of a small map's":  {brokenDisk, true, 3},
		"it has all, and breaks later": {breaksAfter(50), true, 200},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := newMarket(t, c.inputs, c.broken, honest)
			k.packed = c.packed
			if got := left(k.wantRight(c.inputs)); got != "h0=broken" {
				t.Errorf("it left %q", got)
			}
			if !slices.ContainsFunc(k.said, func(s string) bool { return strings.Contains(s, " on h0: ") }) {
				t.Errorf("it didn't tell the cause: %q", k.said)
			}
		})
	}
}

func breaksAfter(requests int) program {
	return func(body string) (int, string) {
		requests--
		if requests < 0 {
			return brokenDisk(body)
		}
		return honest(body)
	}
}

func TestBadInputsBlameNoHost(t *testing.T) {
	picky := func(body string) (int, string) {
		if len(body) <= len("x99") {
			return http.StatusBadRequest, "too short"
		}
		return honest(body)
	}
	for _, packed := range []bool{false, true} {
		k := newMarket(t, 150, picky, picky)
		k.packed, k.pool.InFlight = packed, 32
		m, err := k.runUntil(t.Context())
		if tally := m.Tally(); err != nil || tally.Failed != 100 || tally.Succeeded != 50 || left(m) != "" {
			t.Errorf("packed %v: got %v and %d results, and it left %q", packed, err, tally.Succeeded, left(m))
		}
	}
}

// steering is a roster with a million inputs to do.
type steering struct {
	*market
	*roster
}

func newSteering(t *testing.T, prices map[string]float64) steering {
	k := newMarket(t, 1, slices.Repeat([]program{honest}, len(prices))...)
	k.prices = prices
	m, err := k.open()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	})
	m.hosts.begin(&k.pool, 1e6)
	return steering{k, m.hosts}
}

// after gives each host with a worker 40 results that take so many seconds, and returns the hosts that are left then.
func (s steering) after(seconds ...time.Duration) string {
	ctx := s.t.Context()
	s.refresh(ctx)
	for _, w := range s.workers {
		for range 40 {
			if err := s.admit(&route{}, &answer{host: s.byLease[w.Lease], took: seconds[w.Lease-1] * time.Second}); err != nil {
				s.t.Fatal(err)
			}
		}
	}
	for range len(s.programs) {
		s.chooseByCost(ctx)
	}
	_ = s.Exclude(ctx, s.leftHosts())
	return strings.Join(s.leftHosts(), " ")
}

func TestHostsAreLeftByCostPerResult(t *testing.T) {
	for name, c := range map[string]struct {
		prices        map[string]float64
		seconds       []time.Duration
		full, checked bool
		want          string
	}{
		"a higher price":               {prices: map[string]float64{"h0": 1, "h1": 20}, seconds: []time.Duration{1, 1}, want: "h1"},
		"a low price, but slow":        {prices: map[string]float64{"h0": 1, "h1": 2}, seconds: []time.Duration{4, 1}, want: "h0"},
		"nearly the same":              {prices: map[string]float64{"h0": 10, "h1": 11}, seconds: []time.Duration{1, 1}},
		"no room on the better one":    {prices: map[string]float64{"h0": 2, "h1": 3}, seconds: []time.Duration{1, 1}, full: true},
		"far above the median":         {prices: map[string]float64{"h0": 2, "h1": 3, "h2": 7}, seconds: []time.Duration{1, 1, 1}, full: true, want: "h2"},
		"too fast to be true":          {prices: map[string]float64{"h0": 1, "h1": 1}, seconds: []time.Duration{100, 1}},
		"checks keep three suppliers":  {prices: map[string]float64{"h0": 1, "h1": 1, "h2": 9}, seconds: []time.Duration{1, 1, 1}, checked: true},
		"checks can spare the fourth":  {prices: map[string]float64{"h0": 1, "h1": 1, "h2": 9, "h3": 1}, seconds: []time.Duration{1, 1, 1, 1}, checked: true, want: "h2"},
		"a cheat pushes no others out": {prices: map[string]float64{"h0": 1, "h1": 9, "h2": 9, "h3": 9}, seconds: []time.Duration{1, 9, 9, 9}, checked: true},
	} {
		s := newSteering(t, c.prices)
		s.full = c.full
		if c.checked {
			s.market.pool.Check = &Check{Share: 0.02}
		}
		if got := s.after(c.seconds...); got != c.want {
			t.Errorf("%s: it left %q, want %q", name, got, c.want)
		}
	}
}

func TestFirstMeasuredHostIsNoMedian(t *testing.T) {
	s := newSteering(t, map[string]float64{"h0": 1, "h1": 9, "h2": 9, "h3": 9})
	s.market.pool.Check = &Check{Share: 0.02}
	s.refresh(t.Context())
	for name, results := range map[string]int{"h0": measuredAfter, "h1": judgedAfter} {
		for range results {
			if err := s.admit(&route{}, &answer{host: s.hosts[name], took: time.Second}); err != nil {
				t.Fatal(err)
			}
		}
	}
	if m := s.proposeMove(nil); m != nil {
		t.Errorf("it leaves %s", m.from.name)
	}
}

func TestLongMapComparesItsOnlyHost(t *testing.T) {
	for want, seconds := range map[string][]time.Duration{"h0": {4, 1}, "h1": {1, 1}} {
		s := newSteering(t, map[string]float64{"h0": 1, "h1": 2})
		s.packed = true
		if got := s.after(seconds...); got != "h0" {
			t.Errorf("for the comparison, it left %q", got)
		}
		s.after(seconds...)
		s.packed = false
		if got := s.after(seconds...); got != want {
			t.Errorf("with %d: it left %q, want %q", seconds, got, want)
		}
	}
	s := newSteering(t, map[string]float64{"h0": 1, "h1": 20})
	s.packed = true
	if got := s.after(1, 1); got != "" {
		t.Errorf("for a host at twenty times the price, it left %q", got)
	}
}

func TestBlamelessHostsComeBack(t *testing.T) {
	s := newSteering(t, map[string]float64{"h0": 1, "h1": 20, "h2": 1})
	s.after(1, 1, 1)
	s.hosts["h2"].standing = broken
	s.servedAt = time.Now().Add(-2 * s.market.pool.StartLimit)
	s.readmit()
	if got := s.leftHosts(); !slices.Equal(got, []string{"h2"}) {
		t.Errorf("got %q", got)
	}
}
