package proxybench

import (
	"math"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/tools/internal/wan"
)

const distantRoundTrip = 100 * time.Millisecond

// Distant is the speed of one user's download from a distant host.
type Distant struct {
	Name        string  `json:"name"`
	MBPerSecond float64 `json:"mb_per_second"`
	OfTCP       float64 `json:"of_plain_tcp"`
}

// requireOwnNetwork refuses to run in the machine's network, whose routes measureDistant would change.
func requireOwnNetwork(t *testing.T) {
	t.Helper()
	interfaces, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	if slices.ContainsFunc(interfaces, func(i net.Interface) bool { return i.Flags&net.FlagUp != 0 }) {
		t.Fatal("needs a new network namespace: run make bench-gateway")
	}
	if err := loopback.Up(); err != nil {
		t.Fatal(err)
	}
}

// measureDistant delays the tunnels' packets, and those of a direct connection to the task.
func measureDistant(t *testing.T) []Distant {
	t.Helper()
	*profile = "" // these programs would overwrite the others' profiles
	b := newBench(t)
	distantTask, _ := b.task()
	nearTask, pid := b.task()
	frpTunnel, jouleTunnel := b.reserve(), b.reserve()
	line, err := wan.Open(os.Getpid(), []string{portOf(distantTask), portOf(frpTunnel), portOf(jouleTunnel)}, distantRoundTrip, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(line.Close)
	ways := []way{{name: "plain TCP", addr: distantTask}, b.frp(nearTask, frpTunnel), b.gateway(b.reserve(), jouleTunnel, b.settlement(), pid)}

	var all []Distant
	for _, w := range ways {
		b.answers(w.addr)
		// The median leaves out TCP's slow start, which a tunnel's connection has only once.
		took := load(t, w.addr, getBig, 1, 8*time.Second).took
		slices.Sort(took)
		all = append(all, Distant{Name: w.name, MBPerSecond: math.Round(bigBytes/took[len(took)/2].Seconds()/1e5) / 10})
	}
	for i := range all {
		all[i].OfTCP = math.Round(100*all[i].MBPerSecond/all[0].MBPerSecond) / 100
	}
	return all
}
