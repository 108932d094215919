package main

import (
	"context"
	"os"
	"time"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/doctor"
	"github.com/joulecloud/joule/driver/release"
)

// defaultNomadAddr is where a Nomad agent listens unless it is told otherwise.
const defaultNomadAddr = "http://127.0.0.1:4646"

func runDoctor(ctx context.Context, configPath string, timeout time.Duration) (*command.DoctorReport, error) {
	opt := doctor.Options{Config: configPath, NomadAddr: defaultNomadAddr, NomadToken: os.Getenv("NOMAD_TOKEN"), Timeout: timeout}
	if addr := os.Getenv("NOMAD_ADDR"); addr != "" {
		opt.NomadAddr = addr
	}
	restore := rememberCgroups(cgroup.DefaultRoot)
	defer restore()
	r, err := doctor.Examine(ctx, doctor.Machine(release.Version()), opt)
	if err != nil {
		return nil, err
	}
	out := &command.DoctorReport{Config: r.Config, Host: r.Host, Findings: []command.DoctorFinding{}, Steps: r.Steps, Unknown: r.Unknown, Paused: r.Paused}
	for _, f := range r.Findings {
		out.Findings = append(out.Findings, command.DoctorFinding{Area: f.Area, Check: f.Check, Status: string(f.Status), Found: f.Found, Advice: f.Advice})
	}
	return out, nil
}

// rememberCgroups returns a function that removes the parent of the tasks' cgroups, if it is missing now.
// A parent that already exists stays, because hostd may be about to make a task's cgroup below it.
func rememberCgroups(root string) (restore func()) {
	host, err := cgroup.Detect(root)
	if err != nil || host.Parents() { // the examination reports the error
		return func() {}
	}
	return host.Tidy
}
