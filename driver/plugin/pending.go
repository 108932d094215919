package plugin

import (
	"errors"
	"fmt"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/internal/startcode"
)

const (
	pendingPauseMin = 10 * time.Millisecond
	pendingPauseMax = 250 * time.Millisecond
	// pendingNoticeAfter is how long a task is pending before the customer is told why.
	pendingNoticeAfter = 3 * time.Second
)

// awaitReady holds a task's start back for as long as hostd says that it is pending, and passes
// its notices on meanwhile. Nomad would take a started task for a healthy one, and stop the
// next task of the old version (rule D1).
func (d *Driver) awaitReady(cfg *nomadpb.TaskConfig, st *hostapi.TaskStatus) error {
	began := time.Now()
	for pause := pendingPauseMin; st.Pending; pause = min(2*pause, pendingPauseMax) {
		if st.State == hostapi.StateExited {
			return endedUnready(cfg, exitResult(st))
		}
		if time.Since(began) > pendingNoticeAfter {
			d.notice(cfg.Id, hostapi.EventNotReady.Text("; "+logsHint(cfg)))
		}
		for _, text := range st.Notices {
			d.notice(cfg.Id, text)
		}
		if !machine.Sleep(d.ctx, pause) {
			return d.ctx.Err()
		}
		switch next, err := d.status(cfg.Id); {
		case errors.Is(err, nomadplugin.ErrTaskNotFound):
			return err
		case err == nil: // else hostd is being restarted, and the task runs on
			st = next
		}
	}
	return nil
}

// endedUnready is the failed start of a task that has ended before it was ready. That is the job's fault, unless its card has died.
func endedUnready(cfg *nomadpb.TaskConfig, r *nomadplugin.ExitResult) error {
	if r.Err != nil && startcode.Of(r.Err.Error()).Fault() == startcode.Card {
		return r.Err
	}
	ended := fmt.Errorf("the task ended with exit code %d before it was ready; %s", r.ExitCode, logsHint(cfg))
	return startcode.Wrap(errors.Join(ended, r.Err), startcode.EndedUnready)
}

// logsHint says how to read the logs of a task for which "nomad alloc logs" has none yet.
func logsHint(cfg *nomadpb.TaskConfig) string {
	return fmt.Sprintf("its log: nomad alloc fs %.8s alloc/logs/%s.stderr.0", cfg.AllocId, cfg.Name)
}
