package hostd

import (
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/machine"
)

// noticesEvery is how often running tasks are looked at for what their customers
// should know.
const noticesEvery = 3 * time.Second

// notices are what the customer of a running task should know of it.
type notices struct {
	mu    sync.Mutex
	texts []string
	added chan struct{} // closed with the next one; nil: nobody waits
}

func (n *notices) all() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.texts)
}

// after returns a channel that is closed once there are more than the first seen.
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

// tell adds a notice.
func (t *task) tell(text string) {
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

// watchNotices looks for what customers should know of their tasks, until hostd ends.
func (d *daemon) watchNotices() {
	for machine.Sleep(d.ctx, noticesEvery) {
		for _, t := range d.list() {
			if st := t.status(); st.Pid != 0 && st.Exit == nil {
				t.seekRefusal(st.Pid)
				t.seekKills(t.process())
				t.seekGPUFault()
			}
		}
	}
}

// seekRefusal tells once that private networks are closed to a task that has tried them.
func (t *task) seekRefusal(pid int) {
	notice, err := t.refusals.Seek(t.d.ctx, pid, t.record().Request.NetworkPath)
	if err != nil { // the task may have ended
		t.log.Debug("what its group's fence refused can't be read", "error", err)
	}
	if notice != "" {
		t.tell(notice)
	}
}

// seekKills tells once of processes that the kernel killed for want of memory: the
// task's first one may go on, or end well, without what they should have done.
func (t *task) seekKills(p container.Proc) {
	n := p.OOMKills()
	if n == nil || *n == 0 || !t.killsTold.CompareAndSwap(false, true) {
		return
	}
	t.tell("The kernel has killed a process of the task for want of memory: memory, or memory_max, in the task's resources gives it more")
}
