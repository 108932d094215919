package plugin

import (
	"encoding/json"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

const (
	batchWaitAfter  = 2 * time.Second
	batchWaitNotice = "Waits for joule run to start the command"
)

// reportBatchWait emits an event for a task whose init waits for `joule run`, unless an exec
// reaches the task within batchWaitAfter.
//
// The event also repairs a race in Nomad's client: allocRunner.AllocState may write an old copy of
// the task's state over the one that says "started". The client then refuses every exec with "not
// started yet" until the task's next event, and a task that waits has none.
func (d *Driver) reportBatchWait(cfg *nomadpb.TaskConfig) {
	var batch batchinit.Config
	if json.Unmarshal([]byte(cfg.Env[batchinit.ConfigVariable]), &batch) != nil || !batch.AwaitStart {
		return
	}
	time.AfterFunc(batchWaitAfter, func() {
		if st, err := d.status(cfg.Id); err == nil && st.State == hostapi.StateRunning {
			d.notice(cfg.Id, batchWaitNotice)
		}
	})
}

// endBatchWait keeps reportBatchWait silent about a task that an exec has reached.
func (d *Driver) endBatchWait(id string) { d.told.add(id, batchWaitNotice) }
