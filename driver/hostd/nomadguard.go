package hostd

import (
	"context"
	"log/slog"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/nomadguard"
	"github.com/joulecloud/joule/driver/nofollow"
)

// GuardNomad runs the host's Nomad client under its guard, until the client ends. command is the client's
// command line. The client starts even if hostd's configuration is broken, so that running tasks stay its own.
func GuardNomad(ctx context.Context, configPath string, command []string, log *slog.Logger) error {
	cfg, err := Load(configPath)
	if err != nil {
		log.Error("hostd won't learn that the Nomad client is guarded, and takes no new tasks", "error", err)
		cfg = Default()
	}
	return nomadguard.Run(ctx, nomadguard.Config{
		Command:     command,
		HostDataDir: cfg.DataDir,
		DiskMax:     cfg.Isolation.DiskMax,
		KeepLinks:   cfg.PlainProcesses,
	}, log)
}

// addGuardState says whether the Nomad client is guarded, and keeps new work away if it must be and isn't.
func (d *daemon) addGuardState(info *hostapi.HostInfo) {
	if d.cfg.PlainProcesses { // such tasks have the client's rights anyway
		info.NomadGuard = true
		return
	}
	err := nomadguard.Check(d.cfg.DataDir)
	if err == nil {
		info.NomadGuard = true
		return
	}
	info.NomadGuardFault = "jobs could reach this machine's files: " + err.Error()
	if !d.cfg.Isolation.NomadGuardOff {
		info.Problems = append(info.Problems, info.NomadGuardFault)
	}
}

// checkGuarded refuses a task that could leave links where the Nomad client follows them. Nomad may try again,
// since an upgrade restarts hostd a moment before the client.
func (d *daemon) checkGuarded(req *hostapi.StartRequest) error {
	if d.cfg.PlainProcesses || d.cfg.Isolation.NomadGuardOff || nofollow.IsProtected(req.AllocDir) {
		return nil
	}
	return apiError(hostapi.ErrUnavailable, "host %q takes no tasks: its Nomad client would follow links in %s. `joule doctor` there says what to do", d.cfg.Host, req.AllocDir)
}
