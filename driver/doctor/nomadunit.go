package doctor

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"github.com/joulecloud/joule/driver/internal/nomadclient"
)

// Unit is the state of a systemd service.
type Unit struct {
	State string // "active/running", "activating/auto-restart", "failed/failed", ...; "": unknown
	Log   string // the end of its journal
}

func systemdUnit(ctx context.Context, name string) (u Unit) {
	out, err := exec.CommandContext(ctx, "systemctl", "show", name, "--property=ActiveState,SubState").Output()
	if err != nil {
		return u
	}
	props := map[string]string{}
	for line := range strings.FieldsSeq(string(out)) {
		key, value, _ := strings.Cut(line, "=")
		props[key] = value
	}
	// The journal may not be readable, and the state says much by itself.
	log, _ := exec.CommandContext(ctx, "journalctl", "--unit", name, "--boot", "--lines=40", "--output=cat", "--no-pager").Output()
	return Unit{props["ActiveState"] + "/" + props["SubState"], string(log)}
}

// failNoAgent reports that no Nomad agent answers, with the reason if systemd knows it.
func (e *examination) failNoAgent(ctx context.Context, err error) {
	const elsewhere = "  # NOMAD_ADDR names an agent that listens elsewhere"
	client := nomadclient.Find(e.sys.Root)
	name := client.Unit
	hasUnit := e.sys.exists("/usr/lib/systemd/system/nomad.service") || e.sys.exists(client.UnitFile())
	if !hasUnit || !e.sys.exists("/run/systemd/system") {
		switch program := e.findNomad(); {
		case !errors.Is(err, syscall.ECONNREFUSED):
			e.fail("agent", "try again in 30 seconds, then read the agent's log"+elsewhere, "the Nomad agent is still starting, or doesn't answer: %v", err)
		case program != "":
			e.fail("agent", "run joule join, or start the Nomad client"+elsewhere, "no Nomad agent answers, though %s is installed: %v", program, err)
		default:
			e.fail("agent", "install Nomad "+nomadNewest+" and start its agent as a client; NOMAD_ADDR names one that listens elsewhere", "no Nomad agent, and no nomad on PATH: %v", err)
		}
		return
	}
	unit := e.sys.Unit(ctx, name+".service")
	last := lastError(unit.Log)
	if last != "" {
		last = "; its last error: " + last
	}
	switch state, sub, _ := strings.Cut(unit.State, "/"); {
	case state == "failed", strings.HasPrefix(sub, "auto-restart"):
		e.fail("agent", "correct what journalctl -u "+name+" names, then systemctl restart "+name, "the Nomad client has failed%s", last)
	case state == "active", state == "activating":
		e.fail("agent", "try again in 30 seconds, then see journalctl -u "+name+elsewhere, "the Nomad client is still starting, or doesn't answer: %v%s", err, last)
	default:
		e.fail("agent", "systemctl enable --now "+name+elsewhere, "the service %s is installed, but doesn't run: %v", name, err)
	}
}

// findNomad returns the path of Nomad's program, or "".
func (e *examination) findNomad() string {
	for _, dir := range append(filepath.SplitList(os.Getenv("PATH")), "/usr/lib/joule") {
		path := filepath.Join(dir, "nomad")
		if info, err := e.sys.stat(path); err == nil && info.Mode().IsRegular() {
			return path
		}
	}
	return ""
}

// Nomad prefixes console messages with "==>", errors and progress alike, and log lines with
// a level.
var (
	nomadError    = regexp.MustCompile(`^==> |\[ERROR\]|^panic: |^joule: error: `)
	nomadProgress = regexp.MustCompile(`^==> (WARNING|Loaded |No configuration|Starting |Nomad agent |Caught |Gracefully |Newer |Reloading )`)
)

// lastError finds the last error in a Nomad agent's output; "": there is none.
func lastError(log string) (last string) {
	for line := range strings.Lines(log) {
		line = strings.TrimSpace(line)
		switch {
		case nomadError.MatchString(line) && !nomadProgress.MatchString(line):
			last = strings.TrimPrefix(line, "==> ")
		case strings.HasPrefix(line, "* ") && last != "": // one of a list of errors
			last += " " + line
		}
	}
	return last
}
