package hostd

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/internal/tasklogs"
	"github.com/joulecloud/joule/driver/machine"
)

// noticesEvery is how often hostd checks running tasks for problems to report to their
// customers.
const noticesEvery = 3 * time.Second

// notices are the messages for a running task's customer.
type notices struct {
	mu    sync.Mutex
	texts []string
	added chan struct{} // closed when a notice is added; nil: nobody waits
}

func (n *notices) all() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.texts)
}

// after returns a channel that is closed once the number of notices exceeds seen.
func (n *notices) after(seen int) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.added == nil {
		n.added = make(chan struct{})
	}
	if len(n.texts) > seen {
		there := make(chan struct{})
		close(there)
		return there
	}
	return n.added
}

// notify logs a notice and adds it to those for the task's customer.
func (t *task) notify(text string) {
	t.log.Info("notice", "text", text)
	n := &t.notices
	n.mu.Lock()
	defer n.mu.Unlock()
	n.texts = append(n.texts, text)
	if n.added != nil {
		close(n.added)
		n.added = nil
	}
}

// watchNotices checks running tasks for blocked connections, OOM kills, dropped output, and faulty or idle GPUs,
// until hostd ends.
func (d *daemon) watchNotices() {
	for machine.Sleep(d.ctx, noticesEvery) {
		for _, t := range d.list() {
			if st := t.status(); st.Pid != 0 && st.Exit == nil {
				t.checkBlockedNetwork(st.Pid)
				t.checkOOMKills(t.process())
				t.checkDroppedOutput(droppedGrowth)
				t.checkGPUFault()
				t.checkIdleGPU(st.Pending)
			}
		}
	}
}

// checkBlockedNetwork notifies the customer, once, if the task has tried to reach a closed
// private network.
func (t *task) checkBlockedNetwork(pid int) {
	notice, err := t.refusals.Check(t.d.ctx, pid, t.record().Request.NetworkPath)
	if err != nil { // the task may have ended
		t.log.Debug("what its group's fence refused can't be read", "error", err)
	}
	if notice != "" {
		t.notify(notice)
	}
}

// checkOOMKills notifies the customer, once, if the kernel has OOM-killed a process of the
// task. The main process may continue, or even succeed, without that process's work.
func (t *task) checkOOMKills(p container.Proc) {
	n := p.OOMKills()
	if n == nil || *n == 0 || !t.killsTold.CompareAndSwap(false, true) {
		return
	}
	t.notify("The kernel has killed a process of the task for want of memory: memory, or memory_max, in the task's resources gives it more")
}

// droppedGrowth is by what factor a running task's dropped output grows between two notices. Nomad keeps only ten events.
const droppedGrowth = 10

// checkDroppedOutput tells the customer how much output is lost, if that has grown by more than a factor since the last notice.
func (t *task) checkDroppedOutput(factor uint64) {
	dropped, told := tasklogs.Dropped(t.dir), t.dropsTold.Load()
	if dropped <= told*factor || !t.dropsTold.CompareAndSwap(told, dropped) {
		return
	}
	t.notify(fmt.Sprintf("Dropped %d bytes of output so far, because Nomad's log collector isn't reading. A restart of the task starts a new collector", dropped))
}
