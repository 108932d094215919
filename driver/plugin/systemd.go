package plugin

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// hostdUnit is the systemd unit in hostd's package.
const hostdUnit = "joule-hostd.service"

// systemdDir exists if systemd is running.
var systemdDir = "/run/systemd/system"

// errLeftToSystemd is why the plugin doesn't start hostd.
var errLeftToSystemd = errors.New("nobody listens, and the plugin leaves it to systemd, whose " + hostdUnit + " runs it: systemctl start joule-hostd")

// managedBySystemd reports whether systemd runs hostd with this configuration, or would if
// the supplier hadn't stopped it. A hostd started by the plugin would then run outside the
// unit, where it could be neither stopped nor upgraded.
func managedBySystemd(config string) bool {
	if _, err := os.Stat(systemdDir); err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, "systemctl", "show", hostdUnit, "--property=UnitFileState,ActiveState,ExecStart")
	cmd.Env = hostdEnv(os.Getenv)
	out, err := cmd.Output()
	return err == nil && runsHostd(string(out), config)
}

// runsHostd parses the output of systemctl show, and reports whether the unit is enabled or
// active and uses this configuration.
func runsHostd(show, config string) bool {
	props := map[string]string{}
	for line := range strings.Lines(show) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		props[name] = value
	}
	// The unit waits in "activating" before it starts hostd again.
	wanted := strings.HasPrefix(props["UnitFileState"], "enabled") ||
		slices.Contains([]string{"active", "activating", "reloading", "deactivating"}, props["ActiveState"])
	return wanted && slices.Contains(strings.Fields(props["ExecStart"]), config)
}
