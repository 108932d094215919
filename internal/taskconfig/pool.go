package taskconfig

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/linuxnames"
	"github.com/joulecloud/joule/internal/pattern"
)

// Pool is a job's pool block, which makes a task a member of its group's pool. One
// allocation runs per slot, and the others stand by.
type Pool struct {
	Active int `codec:"active" json:"active"` // slots
	// The readiness probe; at most one may be set. Without one, a task is ready once it runs
	// and listens on its service's port.
	ReadyHTTP string `codec:"ready_http" json:"ready_http,omitempty"` // answers 200, in the task's own network
	ReadyFile string `codec:"ready_file" json:"ready_file,omitempty"` // is there, in the task
	ReadyLog  string `codec:"ready_log" json:"ready_log,omitempty"`   // a regexp that a line of its log matches
	Fence     string `codec:"fence" json:"fence,omitempty"`           // "" is FenceContinue
	OnPromote string `codec:"on_promote" json:"on_promote,omitempty"` // a signal, or see PromoteCommand; "": none

	RestartAfter string `codec:"restart_after" json:"restart_after,omitempty"` // see UnreadyLimit

	Standby   string `codec:"standby" json:"standby,omitempty"`       // "" is StandbyFrozen
	ReportDir string `codec:"report_dir" json:"report_dir,omitempty"` // where the task writes its status, progress and memo
}

// UnreadyLimit is how long a task that was ready may be unready before it is restarted; 0: for
// ever.
func (p *Pool) UnreadyLimit() (time.Duration, error) {
	text := strings.ToLower(strings.TrimSpace(p.RestartAfter))
	switch text {
	case "":
		return 30 * time.Second, nil
	case "never":
		return 0, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d <= 0 {
		return 0, fmt.Errorf(`pool.restart_after: must be a time such as "2m", or "never" (got %q)`, p.RestartAfter)
	}
	return d, nil
}

// What becomes of a task whose term lapses.
const (
	FenceContinue = "continue" // it runs on until another has its slot
	FenceStrict   = "strict"   // it is frozen, so that two tasks never run in one slot
)

// What a member does without a slot.
const (
	StandbyFrozen  = "frozen"
	StandbyRunning = "running"
)

// PromoteCommand returns the program and arguments that are run in a task when it gets a slot;
// nil if on_promote is a signal or missing.
func (p *Pool) PromoteCommand() []string {
	if p == nil || !path.IsAbs(strings.TrimSpace(p.OnPromote)) {
		return nil
	}
	return strings.Fields(p.OnPromote)
}

// PoolSlotsMax bounds a pool's slots.
const PoolSlotsMax = 256

// Validate reports every fault, each with its key and value. CheckPromote checks the signal's
// name.
func (p *Pool) Validate() error {
	var faults []error
	bad := func(format string, args ...any) { faults = append(faults, fmt.Errorf("pool."+format, args...)) }
	if p.Active < 1 || p.Active > PoolSlotsMax {
		bad("active: must be from 1 to %d (got %d)", PoolSlotsMax, p.Active)
	}
	var probes []string
	for _, f := range []struct{ key, value string }{{"ready_http", p.ReadyHTTP}, {"ready_file", p.ReadyFile}, {"ready_log", p.ReadyLog}} {
		if f.value != "" {
			probes = append(probes, f.key)
		}
	}
	if len(probes) > 1 {
		bad("%s: one of them says when the task is ready: leave out the others", strings.Join(probes, ", "))
	}
	if p.ReadyHTTP != "" && !isLoopbackURL(p.ReadyHTTP) {
		bad("ready_http: must be an address of the task itself, such as \"http://127.0.0.1:8080/healthz\" (got %q)", p.ReadyHTTP)
	}
	if f := p.ReadyFile; f != "" && (!path.IsAbs(f) || path.Clean(f) != f || f == "/" || strings.ContainsRune(f, 0)) {
		bad("ready_file: must be the absolute path of a file in the task, such as \"/alloc/ready\" (got %q)", f)
	}
	if _, err := pattern.Compile(p.ReadyLog); err != nil {
		bad("ready_log: must be a regular expression (got %.200q): %w", p.ReadyLog, err)
	}
	switch p.Fence {
	case "", FenceContinue, FenceStrict:
	default:
		bad("fence: must be %q or %q (got %q)", FenceContinue, FenceStrict, p.Fence)
	}
	switch p.Standby {
	case "", StandbyFrozen, StandbyRunning:
	default:
		bad("standby: must be %q or %q (got %q)", StandbyFrozen, StandbyRunning, p.Standby)
	}
	if d := p.ReportDir; d != "" && (!path.IsAbs(d) || strings.ContainsRune(d, 0)) {
		bad("report_dir: must be the absolute path of a directory in the task, such as \"/dev/shm\" (got %q)", d)
	}
	if p.PromoteCommand() != nil && strings.ContainsAny(p.OnPromote, "\"'\x00") {
		bad("on_promote: is split at blanks and no shell reads it: put what needs quotes into a script (got %q)", p.OnPromote)
	}
	_, err := p.UnreadyLimit()
	return errors.Join(append(faults, err)...)
}

// CheckPromote validates the signal's name in on_promote.
func CheckPromote(p *Pool) error {
	if _, err := linuxnames.ParseSignal(p.OnPromote); err != nil && p.PromoteCommand() == nil {
		return fmt.Errorf("pool.on_promote: %w, or a command with its absolute path", err)
	}
	return nil
}

// isLoopbackURL reports whether text is a plain HTTP URL of a loopback address.
func isLoopbackURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" || u.User != nil {
		return false
	}
	if port := u.Port(); port != "" {
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			return false
		}
	}
	addr, err := netip.ParseAddr(u.Hostname())
	return u.Hostname() == "localhost" || err == nil && addr.IsLoopback() && addr.Zone() == ""
}
