// Command wandemo is `make demo-wan`. It runs two pools behind a gateway, on hosts whose lines to
// three servers have delay and loss. First it counts what goes wrong while nothing is broken. Then
// it cuts the holders' hosts off and measures the failovers. A tun device adds the delay and loss,
// so the kernel's real TCP handles them. It needs root.
package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/tools/wan"
)

//go:embed job.hcl
var jobFile []byte

const (
	job    = "wan"
	domain = "joule.test"

	roundTrip = 150 * time.Millisecond // between each host and the servers and gateway
	loss      = 0.01                   // of the packets, in each direction of each delayed line
)

// groups are the job's task groups, named after their fences.
var groups = []string{"continue", "strict"}

type options struct {
	demo.Options
	serversApart time.Duration
	quiet        time.Duration
	failoverMax  time.Duration
}

func main() {
	var o options
	flag.DurationVar(&o.serversApart, "servers-apart", 0, "round trip between the servers")
	flag.DurationVar(&o.quiet, "time", 30*time.Minute, "for how long nothing is broken")
	flag.IntVar(&o.Failovers, "failovers", 20, "how many hosts are cut off after that")
	flag.DurationVar(&o.failoverMax, "failover-max", 1500*time.Millisecond, "the longest time until a standby runs")
	flag.StringVar(&o.Out, "out", "build/demo", "directory for wan.json and logs")
	o.Programs.Flags(flag.CommandLine)
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, o)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "wandemo:", err)
		os.Exit(1)
	}
}

// scenario is a running cluster with its lines.
type scenario struct {
	demo.Scenario
	opts  options
	lines map[string]*wan.Line // by the name of the host or server
}

func run(ctx context.Context, o options) (err error) {
	if o.serversApart < 0 || o.serversApart > time.Second {
		return fmt.Errorf("-servers-apart: want 0s to 1s, got %s", o.serversApart)
	}
	if err := o.Prepare(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, o.RecordOutput()) }()
	dir, err := os.MkdirTemp("", "joule-demo-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	program, stop, err := demo.ServeProgram(o.Programs.Joule)
	if err != nil {
		return err
	}
	defer stop()
	cfg := devcluster.Config{Dir: dir, LogDir: filepath.Join(o.Out, "logs"), Programs: o.Programs, Out: os.Stdout, Reachable: []string{program},
		Servers: 3, ServerNetworks: o.serversApart > 0, GatewayDomain: domain, ServerExtra: "failover {\n  purge = false\n}\n"}
	for _, name := range []string{"h1", "h2", "h3"} {
		cfg.Hosts = append(cfg.Hosts, devcluster.HostSpec{Name: name, Supplier: "owner-of-" + name, Class: "crowd", OwnNetwork: true,
			Offer: &joulev1.Prices{BaseNusdPerHour: 360_000_000}})
	}
	cluster, err := devcluster.StartServers(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Stop()) }()
	o.Job = filepath.Join(dir, "wan.hcl")
	s := &scenario{Scenario: demo.Scenario{Options: o.Options, Stdout: os.Stdout, Cluster: cluster}, opts: o, lines: map[string]*wan.Line{}}
	if err := s.startPools(ctx, program); err != nil {
		return err
	}
	defer s.closeLines()
	if err := s.openLines(ctx); err != nil {
		return err
	}
	return s.measure(ctx)
}

// startPools starts the hosts and the job. They fetch the program before their lines are slow.
func (s *scenario) startPools(ctx context.Context, program string) error {
	for _, step := range [][]string{
		{"joule", "customer", "create", "acme"},
		{"joule", "deposit", "--ref", "pay_123", "acme", "100"},
		{"joule", "mint", "--ref", "genesis", "1000"},
		{"joule", "rate", "set", "0.05"},
	} {
		if err := s.Command(ctx, step[0], step[1:]...); err != nil {
			return err
		}
	}
	if err := s.Cluster.StartHosts(ctx); err != nil {
		return err
	}
	if err := os.WriteFile(s.Job, jobFile, 0o600); err != nil {
		return err
	}
	if err := s.Command(ctx, "nomad", "job", "run", "-detach", "-var", "program="+demo.ProgramURL(program), s.Job); err != nil {
		return err
	}
	return s.awaitFullPools(ctx)
}

func (s *scenario) openLines(ctx context.Context) error {
	for _, h := range s.Cluster.Hosts {
		l, err := wan.Open(h.Agent.Pid(), nil, roundTrip, loss)
		if err != nil {
			return err
		}
		s.lines[h.Name] = l
	}
	if s.opts.serversApart == 0 {
		return nil
	}
	operator, err := client.DialOperator(s.Cluster.SettlementURL(), "")
	if err != nil {
		return err
	}
	list, err := operator.ListPeers(ctx, &joulev1.ListPeersRequest{})
	if err != nil {
		return err
	}
	for _, server := range s.Cluster.Servers {
		var others []string // each connection is delayed once, where it begins
		for _, p := range list.Peers {
			if _, port, _ := net.SplitHostPort(p.Address); p.Api != server.URL {
				others = append(others, port)
			}
		}
		l, err := wan.Open(server.Pid(), others, s.opts.serversApart, loss)
		if err != nil {
			return err
		}
		s.lines[server.Name] = l
	}
	return nil
}

func (s *scenario) closeLines() {
	for _, l := range s.lines {
		l.Close()
	}
}

func (s *scenario) pool(ctx context.Context, group string) (*joulev1.GetPoolResponse, error) {
	return s.Cluster.API.GetPool(ctx, &joulev1.GetPoolRequest{Job: job, Group: group})
}

// awaitFullPools waits until each pool has a holder and two ready standbys.
func (s *scenario) awaitFullPools(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	for _, group := range groups {
		for {
			r, err := s.pool(ctx, group)
			if err == nil && r.Pool.Held == 1 && r.Pool.Ready == 2 {
				break
			}
			if ctx.Err() != nil {
				return fmt.Errorf("the pool of group %s isn't ready: %w; it is %v", group, errors.Join(ctx.Err(), err), r.GetPool())
			}
			demo.Sleep(ctx, 200*time.Millisecond)
		}
	}
	return nil
}
