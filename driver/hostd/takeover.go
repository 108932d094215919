package hostd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
)

// takeOverWait bounds the wait for the other hostd to exit.
const takeOverWait = 15 * time.Second

// unitName is hostd's systemd unit, as it appears in cgroup paths.
const unitName = "joule-hostd.service"

// takeOver locks the data directory. If a hostd that the plugin started holds the lock, it
// terminates that hostd first; otherwise the supervisor, usually systemd, couldn't stop,
// restart or upgrade hostd. Tasks keep running. It returns an error if the lock's holder is
// entitled to it.
func takeOver(ctx context.Context, cfg *Config, log *slog.Logger) (*os.File, error) {
	held, err := lock(cfg.DataDir)
	if !errors.Is(err, ErrAlreadyRunning) || startedByPlugin() {
		return held, err
	}
	askCtx, cancel := context.WithTimeout(ctx, takeOverWait)
	defer cancel()
	info, askErr := hostapi.NewClient(cfg.Socket).Host(askCtx)
	if askErr != nil || !info.StandIn && (!inUnit(os.Getpid()) || inUnit(info.Pid)) {
		return nil, err
	}
	log.Info("the hostd that the plugin started gives way to this one", "pid", info.Pid)
	if killErr := unix.Kill(info.Pid, unix.SIGTERM); killErr != nil && !errors.Is(killErr, unix.ESRCH) {
		return nil, errors.Join(err, killErr)
	}
	for errors.Is(err, ErrAlreadyRunning) && machine.Sleep(askCtx, 20*time.Millisecond) {
		held, err = lock(cfg.DataDir)
	}
	return held, err
}

// startedByPlugin reports whether the plugin started this process because no hostd
// answered.
func startedByPlugin() bool { return os.Args[0] == hostapi.StandInName }

// inUnit reports whether a process runs in hostd's systemd unit.
func inUnit(pid int) bool {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	return err == nil && strings.Contains(string(b), "/"+unitName)
}
