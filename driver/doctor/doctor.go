// Package doctor examines a supplier's host: what of it Joule's tasks need, what
// is missing, and what to do about it. It changes nothing that it doesn't undo,
// except that it leaves the empty parent of the tasks' cgroups.
//
// Everything that it reads goes through a System, whose root and answers are
// settings: so each check runs on a tree of files as well as on the machine.
package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/diskuse"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/internal/nomadclient"
	"github.com/joulecloud/joule/driver/owner"
)

// Status is how a check came out.
type Status string

// The statuses.
const (
	OK   Status = "ok"
	None Status = "none" // it isn't there, and needn't be
	Warn Status = "warn" // it works, but not as well as it could
	Fail Status = "fail" // tasks can't run, or aren't paid
)

// A Finding is what one check found.
type Finding struct {
	Area   string // "kernel", "cgroups", ...
	Check  string // unique within its area
	Status Status
	Found  string // what is there, with its values
	Advice string // what to do about it; "" where there is nothing to do
}

// Report is every finding, in the order of the checks.
type Report struct {
	Config   string // the path of hostd's configuration
	Host     string // the host's name; "" where the configuration can't be read
	Findings []Finding
	Steps    []string // what is left to do before the host earns, in order
	Paused   string   // "paused by its owner until 23:00"; "": it isn't
	Unknown  string   // why the host may not be ready, even without a failure
}

// Options say what to examine.
type Options struct {
	Config     string        // path of hostd's configuration
	NomadAddr  string        // of the local agent's HTTP API
	NomadToken string        // "": none
	Timeout    time.Duration // of each question to another process or machine
}

// forClient drops the address and the token if they are meant for the owner's own Nomad. A second client would pass
// that token on to the operator's servers.
func (o Options) forClient(client nomadclient.Client) Options {
	if client == nomadclient.Second {
		o.NomadAddr, o.NomadToken = "http://127.0.0.1:"+client.Port, ""
	}
	return o
}

// System is what the checks ask of the machine.
type System struct {
	Root    string // put before every path; "": the machine's own root
	Arch    string // GOARCH
	UID     int
	Version string // of this program

	Release       func() (string, error)                              // of the kernel, as uname has it
	Clock         func() (Clock, error)                               // adjtimex(2)
	Space         func(path string) (Space, error)                    // statfs(2)
	SyncFile      func(dir string) (time.Duration, error)             // write a file in dir, fsync and remove it
	Overlay       func(dir string) error                              // mount an overlay in dir, and remove it
	MapIDs        func(dir string) error                              // the same with ids mapped
	MakeCgroup    func() error                                        // make one in every hierarchy, and remove it
	UserNamespace func(context.Context) error                         // run a program in a new one
	Stamps        func() error                                        // which of the kernel's stamps are missing, and why
	Trial         func(ctx context.Context, runtimePath string) error // run a container
	PluginVersion func(ctx context.Context, path string) (string, error)
	Unit          func(ctx context.Context, name string) Unit
	Executable    func() (string, error) // of this program
}

// Machine is the machine that this program runs on.
func Machine(version string) *System {
	return &System{
		Arch: runtime.GOARCH, UID: os.Geteuid(), Version: version,
		Release: release, Clock: adjtimex, Space: diskuse.Statfs, SyncFile: syncFile, Overlay: image.TryOverlay, MapIDs: image.TryMappedOverlay, MakeCgroup: makeCgroup,
		UserNamespace: userNamespace, Stamps: stamps, Trial: trial, PluginVersion: pluginVersion, Unit: systemdUnit, Executable: os.Executable,
	}
}

// path is where the machine's p is.
func (s *System) path(p string) string {
	if s.Root == "" {
		return p
	}
	return filepath.Join(s.Root, p)
}

func (s *System) read(p string) (string, error) {
	b, err := os.ReadFile(s.path(p))
	return string(b), err
}

func (s *System) stat(p string) (fs.FileInfo, error) { return os.Stat(s.path(p)) }

func (s *System) exists(p string) bool {
	_, err := s.stat(p)
	return err == nil
}

// examination is a Report in the making.
type examination struct {
	sys  *System
	opt  Options
	cfg  hostd.Config // the zero value where haveCfg is false
	have bool         // cfg is valid
	// ownKernel: a runtime works whose tasks don't see the host's kernel (gVisor),
	// and need no user namespace of it.
	ownKernel bool
	faults    hostd.Faults      // what hostd would tell Nomad of the machine
	running   *hostapi.HostInfo // hostd's own word; nil: it doesn't run
	reserved  owner.Reserved    // what Nomad should leave free
	area      string
	report    *Report
}

func (e *examination) add(status Status, check, advice, format string, args ...any) {
	e.report.Findings = append(e.report.Findings, Finding{
		Area: e.area, Check: check, Status: status, Found: fmt.Sprintf(format, args...), Advice: advice,
	})
}

func (e *examination) ok(check, format string, args ...any) { e.add(OK, check, "", format, args...) }

func (e *examination) none(check, format string, args ...any) {
	e.add(None, check, "", format, args...)
}

func (e *examination) warn(check, advice, format string, args ...any) {
	e.add(Warn, check, advice, format, args...)
}

func (e *examination) fail(check, advice, format string, args ...any) {
	e.add(Fail, check, advice, format, args...)
}

// Examine runs every check. It returns an error only where ctx has ended.
func Examine(ctx context.Context, sys *System, opt Options) (*Report, error) {
	opt = opt.forClient(nomadclient.Find(sys.Root))
	e := &examination{sys: sys, opt: opt, report: &Report{Config: opt.Config}}
	return e.run(ctx, []area{
		{"config", checkConfig},
		{"kernel", checkKernel},
		{"cgroups", checkCgroups},
		{"runtimes", checkRuntimes},
		{"metering", checkMetering},
		{"gpu", checkGPU},
		{"clock", checkClock},
		{"disk", checkDisk},
		{"hostd", checkHostd},
		{"servers", checkServers},
		{"nomad", checkNomad},
	})
}

// ExamineMachine checks whether the machine could run tasks with cfg. It needs no running service
// and no enrolment.
func ExamineMachine(ctx context.Context, sys *System, opt Options, cfg hostd.Config) (*Report, error) {
	e := &examination{sys: sys, opt: opt, cfg: cfg, have: true, report: &Report{Config: opt.Config, Host: cfg.Host}}
	e.faults = (&hostd.Health{Root: sys.Root, Space: sys.Space}).Examine(&cfg)
	return e.run(ctx, []area{{"kernel", checkKernel}, {"cgroups", checkCgroups}, {"runtimes", checkRuntimes}, {"disk", checkDisk}})
}

// area is a group of checks.
type area struct {
	name  string
	check func(context.Context, *examination)
}

func (e *examination) run(ctx context.Context, areas []area) (*Report, error) {
	if e.opt.Timeout <= 0 {
		return nil, fmt.Errorf("timeout: must be above 0 (got %v)", e.opt.Timeout)
	}
	for _, a := range areas {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		e.area = a.name
		a.check(ctx, e)
	}
	e.report.Steps = e.report.steps()
	return e.report, nil
}

// checkConfig loads hostd's configuration; each of its faults is a finding.
func checkConfig(_ context.Context, e *examination) {
	cfg, err := hostd.Load(e.sys.path(e.opt.Config))
	var faults hostd.Faults
	switch {
	case errors.Is(err, fs.ErrNotExist):
		e.fail("file", "install the package, or write it: docs/guides/supplier/manual-install.md has an example; -config names another file", "%s: not there", e.opt.Config)
		return
	case errors.As(err, &faults):
		for _, f := range faults {
			e.fail(f.Field, cmp.Or(f.Advice, "correct it in "+e.opt.Config), "%s", f.Problem)
		}
		return
	case err != nil:
		e.fail("file", "correct "+e.opt.Config, "%v", err)
		return
	}
	e.cfg, e.have, e.report.Host = cfg, true, cfg.Host
	e.faults = (&hostd.Health{Root: e.sys.Root, Space: e.sys.Space}).Examine(&cfg)
	defer e.checkKept()
	if f := e.fault("images.auth_file"); f != nil {
		e.fail(f.Field, f.Advice, "%s", f.Problem)
	} else if why := image.HelperOnlyWarning(e.sys.path(cfg.Images.AuthFile)); cfg.Images.AuthFile != "" && why != "" {
		e.warn("images.auth_file", "log in with a configuration that has no credsStore, and copy what it writes", "%s", strings.ReplaceAll(why, e.sys.Root, ""))
	}
	if info, err := e.sys.stat(e.opt.Config); err == nil && info.Mode().Perm()&0o022 != 0 {
		e.warn("file", fmt.Sprintf("chmod go-w %s", e.opt.Config), "%s: writable by others (mode %04o)", e.opt.Config, info.Mode().Perm())
		return
	}
	e.ok("file", "%s: valid; host %s, class %s", e.opt.Config, cfg.Host, cfg.Class)
	if cfg.PlainProcesses {
		e.fail("runner", "remove runner = \"process\" from "+e.opt.Config, "tasks run as plain processes, and can do whatever hostd's user can")
	}
	if cfg.AllowHostRoot {
		e.warn("allow_host_root", "set allow_host_root = false unless you trust every customer",
			"tasks without an image see this machine's own programs and /etc, read-only")
	}
	if cfg.AllowHostNetwork {
		e.warn("allow_host_network", "set allow_host_network = false unless you trust every customer",
			"tasks reach whatever listens on this machine's loopback, Nomad's own API too")
	}
}

// fault is what is broken about a field; nil: nothing.
func (e *examination) fault(field string) *hostd.Fault {
	for i := range e.faults {
		if e.faults[i].Field == field {
			return &e.faults[i]
		}
	}
	return nil
}

// configFile is the configuration's path for commands, which are given anywhere.
func (e *examination) configFile() string {
	if abs, err := filepath.Abs(e.opt.Config); err == nil {
		return abs
	}
	return e.opt.Config
}

// needsConfig says that a check needs a valid configuration, where there is
// none.
func (e *examination) needsConfig(check string) bool {
	if e.have {
		return false
	}
	e.none(check, "skipped: the configuration is invalid")
	return true
}
