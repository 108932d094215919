package container

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/internal/taskconfig"
)

// addSysctls validates the job's sysctls, and adds to t those that the runtime can set.
// setSysctls handles those of a group's network, which belongs to the host's user
// namespace.
func addSysctls(t *oci.Task, asked map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(asked)) {
		ofNetwork, err := taskconfig.CheckSysctl(name, t.NetworkPath == "" && !t.NetworkNone)
		if err != nil {
			return err
		}
		if ofNetwork && t.NetworkPath != "" {
			continue
		}
		if t.Sysctls == nil {
			t.Sysctls = map[string]string{}
		}
		t.Sysctls[name] = asked[name]
	}
	return nil
}

// checkSomaxconn is for a task with a user namespace. Older kernels, such as Linux 6.1, hide net.core
// in a network that belongs to a user namespace, as the network of a task without a bridge does.
func checkSomaxconn(ctx context.Context, t *oci.Task) error {
	if _, ok := t.Sysctls["net.core.somaxconn"]; !ok {
		return nil
	}
	probe := exec.CommandContext(ctx, "test", "!", "-e", "/proc/sys/net/core/somaxconn")
	probe.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET}
	if err := probe.Run(); err == nil {
		return errors.New(`sysctl: this host's kernel has net.core.somaxconn only in a group's network: write mode = "bridge" in the group's network block`)
	}
	return nil
}

// setSysctls writes the remaining sysctls in the group's network namespace.
func setSysctls(t *oci.Task, asked map[string]string) error {
	if len(asked) == len(t.Sysctls) {
		return nil
	}
	return oci.InNetwork(t.NetworkPath, func() error {
		for name, value := range asked {
			if _, ok := t.Sysctls[name]; ok {
				continue
			}
			if err := os.WriteFile(filepath.Join("/proc/sys", strings.ReplaceAll(name, ".", "/")), []byte(value), 0); err != nil {
				return fmt.Errorf("sysctl: set %s to %q: %w", name, value, err)
			}
		}
		return nil
	})
}
