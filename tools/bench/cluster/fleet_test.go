package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/settlement/loopback"
)

// Fleet is three whole servers under simulated hosts. Its Nomad knows nothing.
type Fleet struct {
	c       *Cluster
	layout  Layout
	configs []daemon.Config
	nomad   *httptest.Server

	interrupted <-chan struct{}
}

// StartFleet returns when every server has acknowledged every host.
func StartFleet(ctx context.Context, program []string, layout Layout) (_ *Fleet, err error) {
	f := &Fleet{c: &Cluster{cfg: Config{Program: program}}, interrupted: ctx.Done(), layout: layout, nomad: httptest.NewServer(http.NotFoundHandler())}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Stop())
		}
	}()
	for _, step := range []func() error{f.configure, f.startServers, f.seed, f.startHosts, f.awaitAllHosts} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// Stop ends every process and removes their files.
func (f *Fleet) Stop() error {
	defer f.nomad.Close()
	return f.c.Stop()
}

func (f *Fleet) configure() (err error) {
	if f.c.dir, err = os.MkdirTemp("", "joule-bench-fleet-*"); err != nil {
		return err
	}
	f.c.tls, err = createCertificates(f.c.dir)
	addrs := make([]string, 6)
	for i := 0; i < len(addrs) && err == nil; i++ {
		addrs[i], err = loopback.Reserve()
	}
	for i := range 3 {
		c, tls := daemon.Default(), f.c.tls
		c.Name, c.Listen, c.RaftAddr, c.Nomad = fmt.Sprint("s", i+1), addrs[i], addrs[3+i], f.nomad.URL
		c.DataDir, c.BootstrapExpect, c.RetryJoin = filepath.Join(f.c.dir, c.Name), 3, addrs[3:]
		c.CertFile, c.KeyFile, c.RaftCertFile, c.RaftKeyFile, c.RaftCAFile = tls.Cert, tls.Key, tls.Cert, tls.Key, tls.CA
		c.Limits = &daemon.LimitsConfig{ClientSessions: new(20_000)} // all hosts have one address
		f.configs = append(f.configs, c)
	}
	return err
}

func (f *Fleet) startServers() error {
	for _, cfg := range f.configs {
		p, err := spawn(cfg.Name, f.c.cfg.Program, "daemon", cfg)
		if err != nil {
			return err
		}
		f.c.servers = append(f.c.servers, p)
	}
	return nil
}

func (f *Fleet) seed() error {
	leader, err := f.c.findLeader()
	f.c.leader = leader
	if err == nil {
		err = f.c.servers[leader].call("seed", f.layout, nil)
	}
	if err == nil {
		_, err = f.slots() // every server has applied it
	}
	return err
}

func (f *Fleet) startHosts() error {
	for _, cfg := range f.configs {
		p, err := spawn("hosts of "+cfg.Name, f.c.cfg.Program, "beater", beaterConfig{cfg.Listen, f.c.tls.CA, f.layout})
		if err != nil {
			return err
		}
		f.c.clients = append(f.c.clients, p)
	}
	return nil
}

// ask calls processes at once.
func ask[T any](f *Fleet, peers []*peer, op string, args any) ([]T, error) {
	out := make([]T, len(peers))
	return out, f.c.all(peers, op, func(int) any { return args }, func(i int) any { return &out[i] })
}

func (f *Fleet) slots() (slotCounts, error) {
	all, err := ask[slotCounts](f, f.c.servers, "slots", f.layout.Slots)
	return all[0], err
}

// await returns when the hosts' counts at every server are as wanted.
func (f *Fleet) await(wanted func(hostCounts) bool) error {
	for began := time.Now(); ; {
		select {
		case <-time.After(20 * time.Millisecond):
		case <-f.interrupted:
			return context.Canceled
		}
		all, err := ask[hostCounts](f, f.c.clients, "counts", nil)
		if err != nil || !slices.ContainsFunc(all, func(c hostCounts) bool { return !wanted(c) }) {
			return err
		}
		if time.Since(began) > 3*time.Minute {
			return fmt.Errorf("after 3 minutes: %+v", all)
		}
	}
}

func (f *Fleet) awaitAllHosts() error {
	return f.await(func(c hostCounts) bool { return c.Acknowledged == f.layout.Hosts() })
}

// Recovery is how a fleet got over a failure.
type Recovery struct {
	Seconds    float64
	WrongMoves int // new epochs that the failure didn't call for, since the fleet's start
}

// guardTime is longer than the servers hold failovers back after the last host has come.
const guardTime = 12 * time.Second

// RestartServers kills all servers at once, and measures until each has acknowledged every host again.
func (f *Fleet) RestartServers() (r Recovery, err error) {
	began := time.Now()
	for _, p := range f.c.servers {
		err = errors.Join(err, p.cmd.Process.Kill())
	}
	for _, p := range f.c.servers {
		_ = p.stop() // it says that it was killed
	}
	f.c.servers = nil
	err = errors.Join(err, f.startServers())
	if err == nil {
		err = f.await(func(c hostCounts) bool { return c.Broken >= f.layout.Hosts() && c.Acknowledged == f.layout.Hosts() })
	}
	r.Seconds = time.Since(began).Seconds()
	if err != nil {
		return r, err
	}
	<-time.After(guardTime)
	slots, err := f.slots()
	r.WrongMoves = slots.Changes
	return r, err
}

// CutPower silences the holders, and measures until every server has renewed every standby's new epoch.
func (f *Fleet) CutPower() (r Recovery, _ error) {
	<-time.After(guardTime)
	before, beforeErr := f.slots()
	began := time.Now()
	_, cutErr := ask[bool](f, f.c.clients, "cut", nil)
	err := errors.Join(beforeErr, cutErr)
	if err == nil {
		err = f.await(func(c hostCounts) bool { return c.Promoted == f.layout.Slots })
	}
	r.Seconds = time.Since(began).Seconds()
	after, afterErr := f.slots()
	r.WrongMoves = after.Changes - (after.AtStandbys - before.AtStandbys)
	return r, errors.Join(err, afterErr)
}
