package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/cli/demo/measure"
	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/cli/internal/webapps"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/driver/join"
	"github.com/joulecloud/joule/driver/release"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/daemon"
	gateway "github.com/joulecloud/joule/settlement/gateway/daemon"
	"github.com/joulecloud/joule/settlement/journal"
)

// addLinuxCommands wires the commands that run hosts and servers.
func addLinuxCommands(d *command.Deps) {
	d.RunServer, d.FoundCluster, d.Recover = runServer, daemon.Found, recoverCluster
	d.FetchBackup = fetchBackup
	d.RunGateway, d.RunCashier = runGateway, runCashier
	d.RunHostd, d.RunRelay, d.RunDoctor = runHostd, runRelay, runDoctor
	d.GuardNomad = guardNomad
	d.PublicKey, d.Hostd, d.HostCluster = publicKey, dialHostd, hostCluster
	d.Join, d.Leave = hostSetup(join.Join), hostSetup(join.Leave)
	d.RunDev = func(ctx context.Context, args []string) error { return devcluster.Dev(ctx, args, os.Stdout, os.Stderr) }
	d.RunDemo = runDemo
}

func openArchive(path string) (journal.Archive, error) { return daemon.OpenArchive(path) }

func runServer(ctx context.Context, configPath string, check bool) error {
	cfg, err := daemon.Load(configPath)
	if err != nil {
		return command.Invalid(err)
	}
	log, err := cfg.Logger(os.Stderr)
	if err != nil {
		return command.Invalid(err)
	}
	if check {
		return cfg.CheckFiles()
	}
	cfg.ManageApps(webapps.Apps{})
	endByItsFaults()
	return daemon.Run(ctx, cfg, release.Version(), log, nil)
}

func fetchBackup(ctx context.Context, source command.BackupSource, dir string) (string, error) {
	return daemon.FetchBackupOf(ctx, daemon.S3Config{URL: source.Place, Region: source.Region, AccessKey: source.AccessKey, SecretKeyFile: source.SecretKeyFile}, dir, source.RecoveryKey)
}

func runGateway(ctx context.Context, configPath string, check bool) error {
	client.UseProxy(false) // HTTPS_PROXY is for the certificate authority
	cfg, err := gateway.Load(configPath)
	if err != nil {
		return command.Invalid(err)
	}
	if check {
		return cfg.CheckFiles()
	}
	log, err := cfg.Logger(os.Stderr)
	if err != nil {
		return command.Invalid(err)
	}
	endByItsFaults()
	return gateway.Run(ctx, cfg, release.Version(), log, nil)
}

// endByItsFaults has a daemon that panics end by a signal. Go's exit code for that
// is 2, which is ours for a configuration that can't be used: nobody starts such
// a one again.
func endByItsFaults() { debug.SetTraceback("crash") }

// logger writes to standard error: standard output is for results.
func logger(level slog.Level) *slog.Logger {
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level}))
}

func runHostd(ctx context.Context, configPath string, check bool) error {
	cfg, err := hostd.Load(configPath)
	if err != nil {
		return command.Invalid(err)
	}
	if check {
		files, machine := cfg.CheckFiles(), cfg.CheckMachine(ctx)
		if files == nil {
			return command.Broken(machine)
		}
		return errors.Join(files, machine)
	}
	endByItsFaults()
	err = hostd.Run(ctx, cfg, logger(slog.LevelInfo))
	if errors.Is(err, hostd.ErrAlreadyRunning) {
		return command.Conflict(err)
	}
	return err
}

func guardNomad(ctx context.Context, configPath string, nomad []string) error {
	return hostd.GuardNomad(ctx, configPath, nomad, logger(slog.LevelInfo))
}

func publicKey(configPath string) (ed25519.PublicKey, error) {
	cfg, err := hostd.Load(configPath)
	if err != nil {
		return nil, command.Invalid(err)
	}
	return hostd.PublicKey(cfg.DataDir)
}

func dialHostd(configPath string) (command.Hostd, error) {
	cfg, err := hostd.Load(configPath)
	if err != nil {
		return nil, command.Invalid(err)
	}
	return hostapi.NewClient(cfg.Socket), nil
}

func runDemo(ctx context.Context, args []string) error {
	o, err := demo.ParseOptions(args, os.Stdout)
	if err != nil {
		return command.Invalid(err)
	}
	if run := measure.Selected(o); run != nil {
		return run(ctx, o, os.Stdout)
	}
	return demo.Run(ctx, o, os.Stdout)
}

func recoverCluster(configPath, peersFile string) (*command.Recovery, error) {
	cfg, err := daemon.Load(configPath)
	if err != nil {
		return nil, command.Invalid(err)
	}
	r, err := daemon.Recover(cfg, peersFile, logger(slog.LevelWarn))
	if err != nil {
		return nil, command.Invalid(err)
	}
	out := &command.Recovery{Server: r.Server, Block: r.Block, Digest: r.Digest, LostAfterUnixMs: r.LedgerUnixMs}
	for _, p := range r.Peers {
		out.Peers = append(out.Peers, fmt.Sprintf("%s at %s", p.ID, p.Address))
	}
	return out, nil
}
