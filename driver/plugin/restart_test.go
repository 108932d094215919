package plugin

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/agenttest"
	"github.com/joulecloud/joule/internal/testkit"
)

// Nomad would destroy a task that it can't recover, and run its command again.
func TestN1_ATaskIsNotLostWhileHostdIsAway(t *testing.T) {
	r := newRig(t)
	_, handle := r.start(t, "/bin/sleep", "60")
	r.crash()
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond) // it stands for recoverTimeout
	defer cancel()
	fresh := New(ctx, agenttest.Logger())
	testkit.NoError(t, fresh.SetConfig(r.host.pluginConfig(t, Config{HostdConfig: r.host.config}, true)))
	testkit.NoError(t, fresh.RecoverTask(handle))
}

func TestN2_TheCollectorSeesNoEndDuringAStart(t *testing.T) {
	r := newRig(t)
	cfg := task(t, TaskConfig{Command: "/bin/true"})
	allocDir(t, cfg)
	cfg.StdoutPath = filepath.Join(nomadplugin.DirsOf(cfg).Logs, "unread.fifo")
	testkit.NoError(t, unix.Mkfifo(cfg.StdoutPath, 0o600))
	collector := testkit.Must(unix.Open(cfg.StdoutPath, os.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0))
	defer func() { _ = unix.Close(collector) }()
	hasWriter := func() bool {
		_, err := unix.Read(collector, make([]byte, 1))
		return errors.Is(err, unix.EAGAIN)
	}
	held := make(chan bool, 1)
	r.fake.set(func() {
		r.fake.fault = func(_, _ string, w http.ResponseWriter) bool {
			select {
			case held <- hasWriter():
			default:
			}
			w.WriteHeader(http.StatusForbidden)
			_, _ = w.Write([]byte(`{"code": "refused", "message": "no funds"}`))
			return true
		}
	})
	if _, err := r.StartTask(cfg); err == nil || !<-held {
		t.Errorf("got %v, want a refused start during which the FIFO had a writer", err)
	}
}
