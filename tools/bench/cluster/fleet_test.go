package cluster

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/settlement/loopback"
)

// Fleet is three whole servers under simulated hosts. Its Nomad knows nothing.
type Fleet struct {
	t       *testing.T
	c       *Cluster
	layout  Layout
	configs []daemon.Config
}

// StartFleet returns when every server has acknowledged every host. The fleet ends with the test.
func StartFleet(t *testing.T, program []string, layout Layout) *Fleet {
	f := &Fleet{t: t, c: &Cluster{cfg: Config{Program: program}, dir: t.TempDir()}, layout: layout}
	nomad := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(nomad.Close)
	t.Cleanup(func() { _ = f.c.Stop() })
	f.configure(nomad.URL)
	f.startServers()
	leader, err := f.c.findLeader()
	testkit.NoError(t, err)
	testkit.NoError(t, f.c.servers[leader].call("seed", layout, nil))
	f.slots() // every server has applied it
	for _, cfg := range f.configs {
		p, err := spawn("hosts of "+cfg.Name, program, "beater", beaterConfig{cfg.Listen, cfg.RaftCAFile, layout})
		testkit.NoError(t, err)
		f.c.clients = append(f.c.clients, p)
	}
	f.await("all hosts", func(c hostCounts) bool { return c.Acknowledged == layout.Hosts() })
	return f
}

func (f *Fleet) configure(nomadURL string) {
	tls := testkit.Must(createCertificates(f.c.dir))
	addrs := make([]string, 6)
	for i := range addrs {
		addrs[i] = testkit.Must(loopback.Reserve())
	}
	for i := range 3 {
		c := daemon.Default()
		c.Name, c.Listen, c.RaftAddr, c.Nomad = fmt.Sprint("s", i+1), addrs[i], addrs[3+i], nomadURL
		c.DataDir, c.BootstrapExpect, c.RetryJoin = filepath.Join(f.c.dir, c.Name), 3, addrs[3:]
		c.CertFile, c.KeyFile, c.RaftCertFile, c.RaftKeyFile, c.RaftCAFile = tls.Cert, tls.Key, tls.Cert, tls.Key, tls.CA
		c.Limits = &daemon.LimitsConfig{ClientSessions: new(20_000)} // all hosts have one address
		f.configs = append(f.configs, c)
	}
}

func (f *Fleet) startServers() {
	for _, cfg := range f.configs {
		p, err := spawn(cfg.Name, f.c.cfg.Program, "daemon", cfg)
		testkit.NoError(f.t, err)
		f.c.servers = append(f.c.servers, p)
	}
}

// ask calls processes at once.
func ask[T any](f *Fleet, peers []*peer, op string, args any) []T {
	out := make([]T, len(peers))
	testkit.NoError(f.t, f.c.all(peers, op, func(int) any { return args }, func(i int) any { return &out[i] }))
	return out
}

func (f *Fleet) slots() slotCounts {
	return ask[slotCounts](f, f.c.servers, "slots", f.layout.Slots)[0]
}

// await returns when the hosts' counts at every server are as wanted.
func (f *Fleet) await(what string, wanted func(hostCounts) bool) {
	testkit.Eventually(f.t, 3*time.Minute, what, func() error {
		all := ask[hostCounts](f, f.c.clients, "counts", nil)
		if slices.ContainsFunc(all, func(c hostCounts) bool { return !wanted(c) }) {
			return fmt.Errorf("%+v", all)
		}
		return nil
	})
}

// guardTime is longer than the servers hold failovers back after the last host has come.
const guardTime = 12 * time.Second

// RestartServers kills all servers at once, and waits until each has acknowledged every host again.
// It returns the number of new epochs since the fleet's start.
func (f *Fleet) RestartServers() (moves int) {
	for _, p := range f.c.servers {
		testkit.NoError(f.t, p.cmd.Process.Kill())
	}
	for _, p := range f.c.servers {
		_ = p.stop() // it says that it was killed
	}
	f.c.servers = nil
	f.startServers()
	f.await("all hosts again", func(c hostCounts) bool { return c.Broken >= f.layout.Hosts() && c.Acknowledged == f.layout.Hosts() })
	time.Sleep(guardTime)
	return f.slots().Changes
}

// CutPower silences the holders, and measures until every server has renewed every standby's new epoch.
// wrongMoves are the new epochs that the failure didn't call for, since the fleet's start.
func (f *Fleet) CutPower() (took time.Duration, wrongMoves int) {
	time.Sleep(guardTime)
	before := f.slots()
	began := time.Now()
	ask[bool](f, f.c.clients, "cut", nil)
	f.await("all standbys' promotion", func(c hostCounts) bool { return c.Promoted == f.layout.Slots })
	took = time.Since(began)
	after := f.slots()
	return took, after.Changes - (after.AtStandbys - before.AtStandbys)
}
