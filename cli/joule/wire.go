package main

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/cli/demo/measure"
	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/driver/doctor"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/driver/join"
	"github.com/joulecloud/joule/driver/release"
	"github.com/joulecloud/joule/settlement/audit"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/daemon"
	gateway "github.com/joulecloud/joule/settlement/gateway/daemon"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/money"
)

// deps wires the commands to the packages that do their work.
func deps() command.Deps {
	return command.Deps{
		In:         os.Stdin,
		Out:        os.Stdout,
		Err:        os.Stderr,
		Version:    release.Version(),
		CacheDir:   userDir(os.UserCacheDir),
		ConfigDir:  userDir(os.UserConfigDir),
		RunServer:  runServer,
		RunHostd:   runHostd,
		RunRelay:   runRelay,
		RunGateway: runGateway,
		RunCashier: runCashier,
		Browse:     browse,
		RunJob:     runJob,
		RunDoctor:  runDoctor,
		RunDev:     func(ctx context.Context, args []string) error { return devcluster.Dev(ctx, args, os.Stdout, os.Stderr) },
		RunDemo:    runDemo,
		RunAudit:   runAudit,
		PublicKey:  publicKey,
		Hostd:      dialHostd,

		Join:        hostSetup(join.Join),
		Leave:       hostSetup(join.Leave),
		HostCluster: hostCluster,

		CreateCA:     createCA,
		CreateCert:   createCert,
		FoundCluster: daemon.Found,
		Recover:      recoverCluster,
		Backup:       readBackup,
	}
}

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
	endByItsFaults()
	return daemon.Run(ctx, cfg, release.Version(), log, nil)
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

// defaultNomadAddr is where a Nomad agent listens unless it is told otherwise.
const defaultNomadAddr = "http://127.0.0.1:4646"

func runDoctor(ctx context.Context, configPath string, timeout time.Duration) (*command.DoctorReport, error) {
	opt := doctor.Options{Config: configPath, NomadAddr: defaultNomadAddr, NomadToken: os.Getenv("NOMAD_TOKEN"), Timeout: timeout}
	if addr := os.Getenv("NOMAD_ADDR"); addr != "" {
		opt.NomadAddr = addr
	}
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
	o, err := demo.ParseOptions(args, os.Stderr)
	if err != nil {
		return command.Invalid(err)
	}
	if run := measure.Selected(o); run != nil {
		return run(ctx, o, os.Stdout)
	}
	return demo.Run(ctx, o, os.Stdout)
}

// runAudit takes a journal's directory, or a server's data_dir, which has one.
func runAudit(ctx context.Context, dir, archivePath string) (_ *command.AuditReport, err error) {
	var archive journal.Archive
	if archivePath != "" {
		if archive, err = daemon.OpenArchive(archivePath); err != nil {
			return nil, command.Invalid(fmt.Errorf("--archive: %w", err))
		}
	}
	inside := filepath.Join(dir, "journal")
	if info, err := os.Stat(inside); err == nil && info.IsDir() {
		dir = inside
	}
	// Nearly all of its memory is needed to the end: room for as much garbage again would
	// be for nothing.
	debug.SetGCPercent(50)
	r, err := audit.RunWith(ctx, dir, archive)
	if archive == nil && errors.Is(err, journal.ErrArchive) {
		return nil, command.Invalid(fmt.Errorf("%w: name it with --archive", err))
	}
	if err != nil {
		return nil, err
	}
	out := &command.AuditReport{
		Dir: r.Dir, Blocks: r.Blocks, Commands: r.Commands, Entries: r.Entries, Transfers: r.Transfers,
		Leases: r.Leases, Records: r.Records, FromUnixMs: int64(r.From), ToUnixMs: int64(r.To),
		Digest: hex.EncodeToString(r.Digest[:]), SHA256Blocks: r.Blocks - r.ByBLAKE3, BLAKE3Blocks: r.ByBLAKE3, Note: r.Note,
		Checks: []command.AuditCheck{}, Accounts: []command.AuditAccount{}, Findings: []command.AuditFinding{},
		Orders: r.Orders, Forged: r.Forged, Signers: []command.AuditSigner{}, Forgeries: []command.AuditForgery{},
	}
	for _, s := range r.Signers {
		out.Signers = append(out.Signers, command.AuditSigner(s))
	}
	for _, f := range r.Forgeries {
		out.Forgeries = append(out.Forgeries, command.AuditForgery(f))
	}
	for _, v := range r.Verdicts {
		out.Checks = append(out.Checks, command.AuditCheck{Name: v.Check, Checked: v.Checked, Findings: v.Findings, Stopped: v.Stopped})
	}
	for _, a := range r.Accounts {
		out.Accounts = append(out.Accounts, command.AuditAccount{Name: a.Name, Currency: money.Currency(a.Currency), Balance: a.Balance})
	}
	for _, f := range r.Findings {
		out.Findings = append(out.Findings, command.AuditFinding(f))
	}
	return out, nil
}

// userDir returns our directory in the user's cache or configuration; "": the user has none.
func userDir(parent func() (string, error)) string {
	dir, err := parent()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "joule")
}
