package e2e

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/refusal"
)

var (
	checkedInputs = flag.Int("checked-inputs", 0, "how many inputs TestCheckedMap maps among cheats; 0: a stream, until both are caught")
	pricedInputs  = flag.Int("priced-inputs", 0, "with how many inputs TestCheckedMap measures what checks and unequal hosts cost; 0: it doesn't")
)

// mapResult is the summary of `joule -o json map`.
type mapResult struct {
	Succeeded   int
	ChargedNusd float64 `json:"charged_nusd"`
	Hosts       []struct{ Host, Left string }
	Checks      struct{ Checked, Repeats int }
	Reports     []struct {
		Host, Error string
		Fine        int
	}

	said string
}

// leftAs returns the hosts that were left for a reason.
func (r *mapResult) leftAs(reason string) string {
	var names []string
	for _, h := range r.Hosts {
		if h.Left == reason {
			names = append(names, h.Host)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// TestCheckedMap runs maps on hosts that are expensive, slow, broken or dishonest.
func TestCheckedMap(t *testing.T) {
	besideOthers(t)
	var hosts []devcluster.HostSpec
	for _, name := range []string{"ant", "bee", "cod", "doe", "elk"} {
		hosts = append(hosts, devcluster.HostSpec{Name: name, Supplier: name + "-farm", Class: "crowd"})
	}
	u := newModelUser(t, hosts)
	figures := map[string]any{}
	if n := *pricedInputs; n > 0 {
		t.Run("cost of checks", u.as(func(u *modelUser) { figures["ratio_checked"] = u.costOfChecks(n) }))
	}
	u.setPrices(map[string]int64{"ant": 180, "bee": 360, "cod": 3600, "doe": 3600, "elk": 3600})
	if n := *pricedInputs; n > 0 {
		t.Run("unequal hosts", u.as(func(u *modelUser) { figures["ratio_cheapest"] = u.costOnUnequalHosts(n) }))
	}
	t.Run("cheapest host", u.as(mapsOnTheCheapestHost))
	sideBySide(t, map[string]func(*testing.T){
		"broken host": u.as(func(u *modelUser) {
			r := u.mapNumbers("broken", 200, "--max", "1", "--env", "FAULT_ant=fails")
			if r.leftAs("broken") != "ant" || !strings.Contains(r.said, "failed on ant: 500") {
				u.Errorf("got hosts %v; it said:\n%s", r.Hosts, r.said)
			}
		}),
		"cheats": u.as(func(u *modelUser) {
			r := u.mapAmongCheats()
			if r.leftAs("wrong") != "ant bee" || r.leftAs("broken") != "" || r.Checks.Checked == 0 {
				u.Errorf("got hosts %v and %+v; it said:\n%s", r.Hosts, r.Checks, r.said)
			}
			figures["inputs_among_cheats"], figures["requests_for_checks"] = r.Succeeded, r.Checks.Repeats
			u.decideReports(r)
		}),
	})
	t.Run("typed cap", u.as(runsWithinItsCap))
	writeFigures(t, figures)
}

func mapsOnTheCheapestHost(u *modelUser) {
	cheap := u.mapNumbers("cheap", 40, "--max", "3", "--concurrency", "1", "--env", "TAKES=400ms")
	if len(cheap.Hosts) != 1 || cheap.Hosts[0].Host != "ant" || !strings.Contains(cheap.said, "price: about 0.18") {
		u.Errorf("got hosts %v, want only the cheapest; it said:\n%s", cheap.Hosts, cheap.said)
	}
	input, output := filepath.Join(u.dir, "cheap.jsonl"), filepath.Join(u.dir, "cheap.out")
	u.types(2, "another image, command", u.embed(input, output, "--env", "TAKES=1ms")...)
	u.types(0, "40 results", u.embed(input, output, "--env", "TAKES=400ms", "--memory", "128")...)
	u.types(refusal.ExitUnavailable, "--check: needs room on the hosts of 3 suppliers .got 2.",
		u.embed(input, output+"2", "--check", "2%", "--only-suppliers", "ant-farm,bee-farm")...)
}

// setPrices gives hosts a base price, in thousandths of a USD an hour.
func (u *modelUser) setPrices(prices map[string]int64) {
	for host, price := range prices {
		_, err := u.f.cluster.API.SetOffer(u.Context(), &joulev1.SetOfferRequest{Key: "price-" + host, Host: host, Prices: &joulev1.Prices{BaseNusdPerHour: price * 1e6}})
		succeed(u.T, err)
	}
}

// mapNumbers maps n inputs, and checks that each has the right result.
func (u *modelUser) mapNumbers(name string, n int, flags ...string) *mapResult {
	input, output := u.numbered(name, n)
	r := u.runMap(input, output, nil, &saying{}, flags)
	if r.Succeeded != n {
		u.Errorf("got %d results, want %d", r.Succeeded, n)
	}
	return r
}

func (u *modelUser) runMap(input, output string, stdin io.Reader, said *saying, flags []string) *mapResult {
	var summary bytes.Buffer
	cmd := u.command(append([]string{"-o", "json"}, u.embed(input, output, flags...)...)...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &summary, said
	err := cmd.Run()
	u.Logf("%s%s", said, &summary)
	succeed(u.T, err)
	r := &mapResult{said: said.String()}
	succeed(u.T, json.Unmarshal(summary.Bytes(), r))
	if lost, duplicated := u.checkNumbered(output, r.Succeeded); lost+duplicated > 0 {
		u.Errorf("%d lost, %d duplicated", lost, duplicated)
	}
	return r
}

// mapAmongCheats has the two cheapest hosts cheat: ant always, and bee on one input in ten.
func (u *modelUser) mapAmongCheats() *mapResult {
	flags := []string{"--max", "5", "--check", "2%", "--env", "TAKES=20ms", "--env", "FAULT_ant=wrong", "--env", "FAULT_bee=tenth"}
	if *checkedInputs > 0 {
		return u.mapNumbers("cheats", *checkedInputs, flags...)
	}
	// Chance and the machine's load decide how long the inputs flow, but not the outcome.
	stream := &untilCaught{said: &saying{}, deadline: time.Now().Add(5 * time.Minute)}
	output := filepath.Join(u.dir, "cheats.out")
	r := u.runMap("-", output, stream, stream.said, flags)
	results, err := os.ReadFile(output)
	succeed(u.T, err)
	if r.Succeeded != stream.n || bytes.Contains(results, []byte(`"host":"ant"`)) || bytes.Contains(results, []byte(`"host":"bee"`)) {
		u.Errorf("got %d results for %d inputs, or some are a cheat's", r.Succeeded, stream.n)
	}
	return r
}

// untilCaught is a stream of numbered inputs that ends when a map has caught two hosts.
type untilCaught struct {
	said     *saying
	deadline time.Time
	n        int
}

func (s *untilCaught) Read(p []byte) (int, error) {
	if strings.Count(s.said.String(), "gave wrong results") >= 2 || time.Now().After(s.deadline) {
		return 0, io.EOF
	}
	s.n++
	return copy(p, fmt.Sprintf("{\"n\":%d}%s\n", s.n, strings.Repeat(" ", 500))), nil // few fit into the pipe
}

// costOfChecks returns how many times as much a map costs with --check 2%, on four workers of honest, equal hosts.
func (u *modelUser) costOfChecks(n int) float64 {
	flags := []string{"--max", "4", "--concurrency", "1", "--env", "TAKES=100ms"}
	var plain, checked float64
	sideBySide(u.T, map[string]func(*testing.T){ // so that the machine's load slows both alike
		"plain": u.as(func(u *modelUser) { plain = u.mapNumbers("plain", n, flags...).ChargedNusd }),
		"checked": u.as(func(u *modelUser) {
			checked = u.mapNumbers("checked", n, append(flags, "--check", "2%")...).ChargedNusd
		}),
	})
	return checked / plain
}

// costOnUnequalHosts returns a map's cost, divided by that of its inputs' bare time on the host where a result costs
// least. No way to finish is cheaper. The host with the lowest price is slow, and the fast ones are expensive.
func (u *modelUser) costOnUnequalHosts(n int) float64 {
	r := u.mapNumbers("unequal", n, "--max", "4", "--concurrency", "1", "--env", "TAKES=50ms", "--env", "TAKES_ant=400ms", "--env", "TAKES_bee=100ms")
	const bestNusd = 360e6 * 0.1 / 3600
	return r.ChargedNusd / (float64(n) * bestNusd)
}
