package mapper

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testseed"
)

// program answers an input with a status and a body.
type program func(body string) (int, string)

func honest(body string) (int, string) { return http.StatusOK, strings.ToUpper(body) }
func rubbish(string) (int, string)     { return http.StatusOK, "" }
func brokenDisk(string) (int, string)  { return http.StatusInternalServerError, "I/O error" }

// market is a gateway and a Fleet. Host i is called h<i>, belongs to supplier s<i>, and has the lease i+1.
type market struct {
	*fixture
	programs []program
	prices   map[string]float64 // by host; without them, real times can't make a map leave a host
	packed   bool               // only the first host that isn't excluded has a worker
	full     bool               // no host has room for more workers
	old      bool               // the gateway ignores the routing headers
	pool     Pool
	stdin    io.Reader

	lock     sync.Mutex
	turn     int
	excluded []string
	said     []string
}

func newMarket(t *testing.T, inputs int, programs ...program) *market {
	var text strings.Builder
	for i := range inputs {
		fmt.Fprintf(&text, "x%d\n", i)
	}
	k := &market{fixture: newFixture(t, text.String()), programs: programs}
	k.pool = Pool{InFlight: 8, Retries: 2, TimeLimit: time.Hour, Patience: time.Hour, StartLimit: time.Hour, Workers: 10, Fleet: k, Say: func(text string) {
		k.lock.Lock()
		defer k.lock.Unlock()
		k.said = append(k.said, text)
	}}
	return k
}

func (k *market) worker(i int) Worker {
	w := Worker{Lease: uint64(i + 1), Host: fmt.Sprint("h", i), Supplier: fmt.Sprint("s", i), Open: true, Active: true}
	w.Price = k.prices[w.Host]
	return w
}

func (k *market) Workers(context.Context) (all []Worker, _ error) {
	k.lock.Lock()
	defer k.lock.Unlock()
	placed := false
	for i := range k.programs {
		w := k.worker(i)
		if k.packed && placed || slices.Contains(k.excluded, w.Host) {
			w.Open, w.Active = false, false
		}
		placed = placed || w.Open
		all = append(all, w)
	}
	return all, nil
}

func (k *market) Offer(_ context.Context, f Filter) (Offer, error) {
	for i := range k.programs {
		w := k.worker(i)
		ruledOut := slices.Contains(f.NotHosts, w.Host) || slices.Contains(f.NotSuppliers, w.Supplier) || len(f.Hosts) > 0 && !slices.Contains(f.Hosts, w.Host)
		if !ruledOut && !k.full {
			return Offer{Room: 10, Price: w.Price}, nil
		}
	}
	return Offer{}, nil
}

func (k *market) Exclude(_ context.Context, hosts []string) error {
	k.lock.Lock()
	defer k.lock.Unlock()
	k.excluded = hosts
	return nil
}

func (k *market) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	workers, _ := k.Workers(r.Context())
	only, never := r.Header.Get("Joule-Only"), r.Header.Get("Joule-Never")
	workers = slices.DeleteFunc(workers, func(w Worker) bool {
		in := func(list string) bool { return slices.Contains(strings.Split(list, ","), leaseNames(w.Lease)) }
		return !w.Active || !k.old && (in(never) || only != "" && !in(only))
	})
	if len(workers) == 0 {
		w.Header().Set("Joule-Error", "no-task")
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	k.lock.Lock()
	k.turn++
	lease := workers[k.turn%len(workers)].Lease
	status, text := k.programs[lease-1](string(body))
	k.lock.Unlock()
	w.Header().Set("Joule-Instance", leaseNames(lease))
	w.Header().Set("Trailer", "Proof")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, text)
	w.Header().Set("Proof", "of "+leaseNames(lease))
}

// runUntil runs the map and closes it.
func (k *market) runUntil(ctx context.Context) (*Map, error) {
	k.t.Helper()
	name := k.input
	if k.stdin != nil {
		name = "-"
	}
	inputs, err := OpenInputs(name, k.stdin)
	if err != nil {
		k.t.Fatal(err)
	}
	m, err := Open(inputs, k.output)
	if err != nil {
		k.t.Fatal(err)
	}
	m.hosts.random = rand.New(rand.NewPCG(testseed.Get(k.t), 0))
	gateway := httptest.NewServer(k)
	defer gateway.Close()
	k.pool.URL = gateway.URL + "/run?v=1"
	err = m.Run(ctx, k.pool)
	return m, errors.Join(err, m.Close())
}

func (k *market) records() (all []*record) {
	data, _ := os.ReadFile(k.output)
	for line := range strings.Lines(string(data)) {
		all = append(all, parseRecord([]byte(line)))
	}
	return all
}

// wantRight runs the map, and checks that its output has n right results, none of them from the named hosts.
func (k *market) wantRight(n int, not ...string) *Map {
	k.t.Helper()
	m, err := k.runUntil(k.t.Context())
	records := k.records()
	if tally := m.Tally(); err != nil || len(records) != n || tally.Succeeded != int64(n) || tally.Failed+tally.Redo != 0 {
		k.t.Fatalf("got %d records, %+v and %v; it said %q", len(records), tally, err, k.said)
	}
	for i, r := range records {
		if string(r.Output) != fmt.Sprintf(`"X%d"`, i) || r.Host == "" || r.Lease == "" || slices.Contains(not, r.Host) {
			k.t.Fatalf("got %s", encode(r))
		}
	}
	return m
}

// left returns the hosts that a map has left, as "h1=wrong".
func left(m *Map) string {
	var all []string
	for _, h := range m.Hosts() {
		if h.Left != "" {
			all = append(all, h.Host+"="+h.Left)
		}
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}
