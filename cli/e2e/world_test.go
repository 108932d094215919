package e2e

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/tools/wan"
)

var worldJitter = flag.Duration("world-jitter", 0, "for how long TestWorld's lines jitter; with it, the test also checks its limits on time")

// The world has three sites with a gateway each. Only Europe has two suppliers, and Asia is cheapest.
var (
	worldSites = map[string]string{"europe": "50.1,8.7", "america": "40.7,-74", "asia": "35.7,139.7"}
	worldHosts = []struct {
		name, country string
		price         int64
		roundTripMs   map[string]uint32
	}{
		{"eu-1", "DE", 400e6, map[string]uint32{"europe": 10, "america": 80, "asia": 150}},
		{"eu-2", "FR", 360e6, map[string]uint32{"europe": 12, "america": 82, "asia": 150}},
		{"us-1", "DE", 200e6, map[string]uint32{"europe": 80, "america": 10, "asia": 120}}, // a lie
		{"jp-1", "JP", 100e6, map[string]uint32{"europe": 150, "america": 120, "asia": 10}},
	}
)

// world is a cluster whose hosts have network namespaces of their own, with a delayed line to each gateway.
type world struct {
	*customer
	operator *customer
	sites    map[string]*site
}

type site struct {
	users, hosts string // the gateway's addresses
	gateway      *devcluster.Process
	lines        []*wan.Line
}

func startWorld(t *testing.T) *world {
	f := ownFixture(t)
	w := &world{sites: map[string]*site{}}
	cfg := devcluster.Config{Dir: f.dir, LogDir: filepath.Join(f.dir, "logs"), Out: io.Discard, Programs: f.programs, TLS: true, Tokens: true, ServerExtra: finesOn,
		Registries: []string{f.registry.Listener.Addr().String()}, Reachable: []string{f.registry.Listener.Addr().String()}}
	for name := range worldSites {
		users, err := loopback.Reserve()
		succeed(t, err)
		hosts, err := loopback.Reserve()
		succeed(t, err)
		w.sites[name] = &site{users: users, hosts: hosts}
		cfg.Reachable = append(cfg.Reachable, hosts)
	}
	for _, h := range worldHosts {
		cfg.Hosts = append(cfg.Hosts, devcluster.HostSpec{Name: h.name, Supplier: h.name + "-lab", Class: "crowd", OwnNetwork: true, Offer: &joulev1.Prices{BaseNusdPerHour: h.price}})
	}
	var err error
	f.cluster, err = devcluster.StartServers(t.Context(), cfg)
	succeed(t, err)
	succeed(t, f.cluster.Seed(t.Context()))
	w.customer = newCustomer(t, f)
	w.operator = &customer{T: t, f: f, env: f.cluster.Env(), dir: t.TempDir()}
	for name := range worldSites {
		w.addGateway(name)
	}
	for i, h := range worldHosts {
		w.operator.types(0, "declared to be in "+h.country, "host", "country", h.name, h.country)
		w.openLines(f.cluster.Hosts[i], h.roundTripMs)
	}
	w.operator.soonSees("3 of 3 gateways connected", "status")
	succeed(t, f.cluster.StartHosts(t.Context()))
	return w
}

func (w *world) addGateway(name string) {
	s := w.sites[name]
	like := w.write(name+".hcl", fmt.Sprintf("domain = \"localhost\"\nhttp = %q\nhosts = %q\nadvertise = %[2]q\n", s.users, s.hosts))
	out := w.operator.types(0, "", "gateway", "invite", name, "--address", "127.0.0.1", "--like", like, "--coordinates", worldSites[name])
	dir := filepath.Join(w.dir, name)
	w.types(0, "start it", "gateway", "join", regexp.MustCompile(`ey\S{100,}`).FindString(out), "--dir", dir, "--bind", "127.0.0.1")
	s.gateway = devcluster.NewProcess("gateway-"+name, filepath.Join(w.f.dir, "logs"), w.f.programs.Joule, "gateway", "--config", filepath.Join(dir, "gateway", "gateway.hcl"))
	succeed(w.T, s.gateway.Start())
	w.Cleanup(func() { _ = s.gateway.Kill() })
}

func (w *world) openLines(h *devcluster.Host, roundTripMs map[string]uint32) {
	for number, name := range slices.Sorted(maps.Keys(w.sites)) {
		s := w.sites[name]
		_, port, _ := net.SplitHostPort(s.hosts)
		line, err := wan.OpenIn(h.Link.Path(), number, []string{port}, time.Duration(roundTripMs[name])*time.Millisecond, 0)
		succeed(w.T, err)
		w.Cleanup(line.Close)
		s.lines = append(s.lines, line)
	}
}

// awaitMeasurements returns the published round trips, once each host is near its own site's gateway.
func (w *world) awaitMeasurements() map[string]uint32 {
	published := map[string]uint32{}
	eventually(w.T, 4*time.Minute, "every host's round trips", func() error {
		list, err := w.f.cluster.API.ListHosts(w.Context(), &joulev1.ListHostsRequest{})
		if err != nil {
			return err
		}
		for i, h := range list.Hosts {
			if len(h.GetLocation().GetRoundTrips()) != len(w.sites) {
				return fmt.Errorf("%s has %v", h.Name, h.Location)
			}
			for _, r := range h.Location.RoundTrips {
				lineMs := worldHosts[i].roundTripMs[r.Gateway]
				if r.RoundTripMs < lineMs {
					w.Fatalf("%s looks %d ms from %s, and its line takes %d", h.Name, r.RoundTripMs, r.Gateway, lineMs)
				}
				if lineMs < 30 && r.RoundTripMs > 30 {
					return fmt.Errorf("%s has %v", h.Name, h.Location)
				}
				published[h.Name+" to "+r.Gateway] = r.RoundTripMs
			}
		}
		return nil
	})
	return published
}

// allocations returns the hosts of a job's allocations, by their IDs.
func (w *world) allocations(job string) map[string]string {
	allocs, _, err := w.f.cluster.NomadAPI.Jobs().Allocations(job, true, &api.QueryOptions{Namespace: "acme"})
	succeed(w.T, err)
	hosts := map[string]string{}
	for _, a := range allocs {
		hosts[a.ID] = a.NodeName
	}
	return hosts
}

func (w *world) runsOn(job, pattern string) {
	w.Helper()
	hosts := strings.Join(slices.Sorted(maps.Values(w.allocations(job))), " ")
	if !regexp.MustCompile("^" + pattern + "$").MatchString(hosts) {
		w.Errorf("%s runs on %q, want %s", job, hosts, pattern)
	}
}

func (w *world) get(site, app, path string, timeout time.Duration) string {
	return w.fetch(&http.Client{Timeout: timeout}, "http://"+w.sites[site].users+path, app+"--acme.localhost", "")
}

// query has an app query its database. It returns how long that took, and when the app's connection began to work.
func (w *world) query(site, app string) (took time.Duration, connected time.Time) {
	w.Helper()
	var tookUs, connectedUs int64
	eventually(w.T, time.Minute, "a query", func() error {
		answer := w.get(site, app, "/query", time.Minute)
		if _, err := fmt.Sscanf(answer, "200 %d %d", &tookUs, &connectedUs); err != nil {
			return fmt.Errorf("%s answers %s", app, answer)
		}
		return nil
	})
	return time.Duration(tookUs) * time.Microsecond, time.UnixMicro(connectedUs)
}

func (w *world) medianQueryMs(site, app string, n int) float64 {
	var all []time.Duration
	for range n {
		took, _ := w.query(site, app)
		all = append(all, took)
	}
	slices.Sort(all)
	return demo.Ms(all[n/2])
}

// jitter adds up to 10 ms to every packet for a while. No task may move.
func (w *world) jitter(d time.Duration) {
	set := func(most time.Duration) {
		for _, s := range w.sites {
			for _, line := range s.lines {
				line.Jitter.Store(int64(most))
			}
		}
	}
	database, app := w.allocations("pg"), w.allocations("near")
	set(10 * time.Millisecond)
	defer set(0)
	for end := time.Now().Add(d); time.Now().Before(end); demo.Sleep(w.Context(), 200*time.Millisecond) {
		w.query("europe", "near")
	}
	if !maps.Equal(database, w.allocations("pg")) || !maps.Equal(app, w.allocations("near")) {
		w.Errorf("jitter moved tasks: from %v and %v to %v and %v", database, app, w.allocations("pg"), w.allocations("near"))
	}
}

type outageFigures struct {
	PrivateBackMs  float64 `json:"private_connection_back_ms"`
	Requests       int64   `json:"requests"`
	FailedRequests int64   `json:"failed_requests"`
}

// loseEurope silences the gateway near the app and its database, while users who try the next address send requests.
func (w *world) loseEurope() outageFigures {
	var requests, failed, throughAmerica atomic.Int64
	var users sync.WaitGroup
	var done atomic.Bool
	stop := func() {
		done.Store(true)
		users.Wait()
	}
	defer stop()
	for range 8 {
		users.Go(func() {
			for !done.Load() {
				answer := w.get("europe", "near", "/ping", 500*time.Millisecond)
				if !regexp.MustCompile(`^\d{3} `).MatchString(answer) { // it gave no answer at all
					answer = w.get("america", "near", "/ping", time.Minute)
					throughAmerica.Add(1)
				}
				requests.Add(1)
				if answer != "200 " {
					failed.Add(1)
					w.Errorf("a user got %s", answer)
				}
			}
		})
	}
	await := func(count *atomic.Int64, more int64) {
		want := count.Load() + more
		eventually(w.T, time.Minute, "users' requests", func() error {
			if n := count.Load(); n < want {
				return fmt.Errorf("got %d, want %d", n, want)
			}
			return nil
		})
	}
	await(&requests, 100)
	w.query("america", "near") // the gateway has a connection to the app

	lost := time.Now()
	for _, line := range w.sites["europe"].lines {
		line.Cut.Store(true)
	}
	succeed(w.T, w.sites["europe"].gateway.Signal(syscall.SIGSTOP)) // a dead process would reset its users' connections
	_, connected := w.query("america", "near")
	await(&throughAmerica, 16)
	stop()
	return outageFigures{demo.Ms(connected.Sub(lost)), requests.Load(), failed.Load()}
}

// sharesCertificates has one gateway store an ACME entry, which another reads and a customer can't.
func (w *world) sharesCertificates() {
	dial := func(token string) joulev1connect.GatewayServiceClient {
		api, err := client.DialGateway(w.f.cluster.SettlementURL(), w.f.cluster.CAFile(), client.WithToken(strings.TrimSpace(token)))
		succeed(w.T, err)
		return api
	}
	gateway := func(name string) joulev1connect.GatewayServiceClient {
		token, err := os.ReadFile(filepath.Join(w.dir, name, "gateway", "token"))
		succeed(w.T, err)
		return dial(string(token))
	}
	entry := &joulev1.AcmeEntry{Name: "shop.example+rsa"}
	for _, data := range []string{"a key", ""} {
		_, err := gateway("asia").PutAcmeEntry(w.Context(), &joulev1.AcmeEntry{Name: entry.Name, Data: []byte(data)})
		succeed(w.T, err)
		got, err := gateway("america").GetAcmeEntry(w.Context(), entry)
		if err != nil || string(got.Data) != data {
			w.Errorf("got the entry %v, %v, want %q", got, err, data)
		}
	}
	if _, err := dial(w.token).GetAcmeEntry(w.Context(), entry); err == nil {
		w.Error("a customer can read the gateways' certificates")
	}
}

// H5, H6, W13: `make demo-world`. A database and its app stay near one gateway although far hosts are
// cheaper, and they outlast the loss of that gateway.
func TestWorld(t *testing.T) {
	needsPostgres(t)
	if _, err := exec.LookPath("ip"); err != nil {
		t.Skip("needs iproute2")
	}
	if _, err := os.Stat("/dev/net/tun"); err != nil {
		t.Skip("needs /dev/net/tun")
	}
	besideOthers(t)
	w := startWorld(t)
	show := func(out string) { t.Log("\n" + out) }
	published := w.awaitMeasurements()
	show(w.soonSees(`us-1 [^\n]*DE, refuted: it answered gateway america`, "host", "locations"))
	w.operator.soonSees("us-1 isn't in DE as declared", "status")
	show(w.operator.types(0, `america +connected.* 4  [^\n]+\n.*europe +connected`, "gateway", "list"))
	show(w.soonSees(`near each gateway.*europe +30 ms +2 `, "market"))

	create := []string{"db", "create", "pg", "--image", "host", "--copies", "2", "--cpu", "100", "--disk", "1000"}
	w.types(7, `no room for pg .*more than 30 ms from gateway asia.*--within \d{3}ms would find room`, append(create, "--near", "asia")...)
	show(w.types(0, "round trip: up to .* to gateway europe.*a lost copy would wait.*pg runs", create...))
	w.runsOn("pg", "eu-1 eu-2")

	image := w.f.pushImageOf(t, "query:1", []string{"/bin/query"}, map[string]string{"query": testProgram(t, "query")})
	deploy := func(exit int, pattern, name string, flags ...string) string {
		return w.types(exit, pattern, append([]string{"deploy", image, "--name", name, "--min", "1", "--max", "1", "--cpu", "50", "--memory", "64"}, flags...)...)
	}
	deploy(2, `--country: .*"Germany"`, "nowhere", "--country", "Germany")
	deploy(7, "not measured by gateway mars", "nowhere", "--near", "mars")
	deploy(7, "declared country is refuted", "nowhere", "--near", "america", "--country", "de")
	show(deploy(0, "near:? +europe.*round trip:? +up to .* to gateway europe.*near answers", "near", "--db", "pg"))
	w.runsOn("near", "eu-2")
	deploy(0, "anywhere answers", "anywhere", "--db", "pg", "--near", "")
	w.runsOn("anywhere", "jp-1")
	deploy(7, "more than 30 ms from gateway asia", "near", "--near", "asia", "--only-suppliers", "eu-2-lab")

	w.types(0, "", "run", "--name", "german", "--country", "de", "--network", "none", "--memory", "32", w.image, "sleep", "0")
	w.runsOn("german", "eu-1")

	full, queries := *worldJitter > 0, 5
	if full {
		queries = 101
	}
	figures := map[string]any{"published_round_trips_ms": published}
	nearMs, anywhereMs := w.medianQueryMs("europe", "near", queries), w.medianQueryMs("asia", "anywhere", queries)
	figures["query_ms"], figures["query_without_location_ms"] = nearMs, anywhereMs
	if full {
		deploy(0, "best answers", "best", "--db", "pg", "--only-suppliers", "eu-1-lab")
		bestMs := w.medianQueryMs("europe", "best", queries)
		figures["query_with_best_placement_ms"] = bestMs
		if nearMs > 1.2*bestMs {
			t.Errorf("a query takes %.1f ms, and %.1f with the best placement", nearMs, bestMs)
		}
	}
	w.jitter(max(*worldJitter, time.Second))
	figures["jitter_seconds"], figures["published_after_jitter_ms"] = worldJitter.Seconds(), w.awaitMeasurements()

	outage := w.loseEurope()
	figures["gateway_lost"] = outage
	writeFigures(t, figures)
	if full && outage.PrivateBackMs > 2000 {
		t.Errorf("the private connection was back after %.0f ms", outage.PrivateBackMs)
	}

	w.sharesCertificates()
	w.query("asia", "near")
	w.operator.types(0, "removed", "gateway", "remove", "asia", "--yes")
	eventually(t, time.Minute, "a gateway without hosts", func() error {
		if answer := w.get("asia", "near", "/ping", 2*time.Second); answer == "200 " {
			return errors.New("the removed gateway still reaches the app")
		}
		return nil
	})
	w.types(0, "destroyed", "db", "destroy", "pg", "--confirm", "pg")
}
