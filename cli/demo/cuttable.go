package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// cuttable are four hosts of two suppliers, each behind a link that can be cut. agent is
// for the configuration of their Nomad clients.
func cuttable(agent string) (hosts []devcluster.HostSpec) {
	for i, supplier := range []string{"home-lab", "west-dc", "home-lab", "west-dc"} {
		hosts = append(hosts, devcluster.HostSpec{Name: fmt.Sprint("h", i+1), Supplier: supplier, Class: "crowd", OwnNetwork: true,
			Offer: &joulev1.Prices{BaseNusdPerHour: 360_000_000}, AgentExtra: agent})
	}
	return hosts
}

// rawExec lets a Nomad client run tasks without Joule, for comparison.
const rawExec = "plugin \"raw_exec\" {\n  config {\n    enabled = true\n  }\n}\n"

// onCuttable runs a demo on three servers and the hosts of cfg, which can fetch the joule
// program from the address program. It stops everything afterwards.
func onCuttable(ctx context.Context, o Options, out io.Writer, cfg devcluster.Config, run func(d *demo, dir, program string) error) (err error) {
	dir, err := os.MkdirTemp("", "joule-demo-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	program, stop, err := offer(o.Programs.Joule)
	if err != nil {
		return err
	}
	defer stop()
	cfg.Reachable, cfg.Dir, cfg.LogDir, cfg.Programs, cfg.Servers, cfg.Out = []string{program}, dir, filepath.Join(o.Out, "logs"), o.Programs, 3, out
	cluster, err := devcluster.StartServers(ctx, cfg)
	if err != nil {
		return err
	}
	o.Job = filepath.Join(dir, "job")
	err = run(&demo{Options: o, out: out, cluster: cluster, up: time.Now()}, dir, program)
	return errors.Join(err, cluster.Stop())
}

// open makes a customer with money, and starts the hosts.
func (d *demo) open(ctx context.Context) error {
	for _, step := range [][]string{
		{"nomad", "namespace", "apply", "acme"},
		{"joule", "customer", "create", "--namespace", "acme", "acme"},
		{"joule", "deposit", "--ref", "pay_123", "acme", "100"},
		{"joule", "mint", "--ref", "genesis", "1000"},
		{"joule", "rate", "set", "0.05"},
	} {
		if err := d.command(ctx, step[0], step[1:]...); err != nil {
			return err
		}
	}
	return d.cluster.StartHosts(ctx)
}
