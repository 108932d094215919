package plugin

import (
	"slices"
	"strings"
	"sync"

	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// notices remembers the notices sent for each task id, to suppress duplicates: Nomad may
// wait for a task several times at once, and hostd may restart.
type notices struct {
	mu   sync.Mutex
	sent map[string][]string
}

// add reports whether a text is new.
func (n *notices) add(id, text string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if slices.Contains(n.sent[id], text) {
		return false
	}
	if n.sent == nil {
		n.sent = map[string][]string{}
	}
	n.sent[id] = append(n.sent[id], text)
	return true
}

func (n *notices) forget(id string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.sent, id)
}

// notice emits a task event for the customer, unless the task has had the same text
// already.
func (d *Driver) notice(id, text string) {
	if !d.told.add(id, text) {
		return
	}
	alloc, _, _ := strings.Cut(id, "/")
	d.emit(&nomadpb.TaskConfig{Id: id, Name: taskName(id), AllocId: alloc}, text, nil)
}
