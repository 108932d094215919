package nomadguard

import (
	"cmp"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/confinement"
	"github.com/joulecloud/joule/internal/templatecost"
)

const (
	// harmlessCost is the cost below which a job can't overload the client, and is never blamed.
	harmlessCost = 16 << 20
	// recordCopies is how many times over the client holds an allocation's record in memory, at most.
	recordCopies = 8
	// repeatWithin is how soon after its start the client fails if the cause is still there.
	repeatWithin = 2 * time.Minute
)

// suspect is a job that has allocations on this host.
type suspect struct {
	allocs      []allocation
	cost        float64 // that it could cause in the client, in bytes
	hasHugeFile bool    // where the client reads a template or its last result
	running     bool
	created     int64 // of its newest allocation
}

// blame fails the job that most likely overloaded the client, which would otherwise do the same after its restart.
// The client has ended, after running for uptime.
func blame(d dirs, overload string, uptime time.Duration, log *slog.Logger) error {
	state, err := openState(d.state)
	if err != nil {
		return err
	}
	defer state.close()
	allocs, err := state.liveAllocations()
	if err != nil {
		return err
	}
	culprit := choose(suspects(allocs, d.alloc), uptime)
	if culprit == nil {
		return nil
	}
	job := culprit.allocs[0]
	log.Error("a job fails, as the likeliest cause of that", "namespace", job.Namespace, "job", job.JobID)
	return state.fail(culprit.allocs, fmt.Sprintf("Stopped by the host: its Nomad client %s, most likely for this job. "+
		"Keep templates, their files and requests to secrets/api.sock small", overload))
}

// choose returns the likeliest cause, or nil. It leaves running work alone until the client has failed again
// right after a restart, unless a file shows the cause.
func choose(all []*suspect, uptime time.Duration) *suspect {
	all = slices.DeleteFunc(all, func(s *suspect) bool {
		return !s.hasHugeFile && (s.cost < harmlessCost || s.running && uptime > repeatWithin)
	})
	if len(all) == 0 {
		return nil
	}
	return slices.MaxFunc(all, func(a, b *suspect) int {
		return cmp.Or(compareBools(a.hasHugeFile, b.hasHugeFile), compareBools(!a.running, !b.running),
			cmp.Compare(a.cost, b.cost), cmp.Compare(a.created, b.created))
	})
}

// compareBools orders false before true.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// suspects groups allocations by their job.
func suspects(allocs []allocation, allocDir string) (all []*suspect) {
	byJob := map[[2]string]*suspect{}
	for _, a := range allocs {
		key := [2]string{a.Namespace, a.JobID}
		if byJob[key] == nil {
			byJob[key] = &suspect{}
			all = append(all, byJob[key])
		}
		s := byJob[key]
		s.allocs = append(s.allocs, a)
		s.running = s.running || a.running
		s.created = max(s.created, a.CreateTime)
		s.cost += float64(recordCopies * a.recordBytes)
		for _, t := range a.tasks() {
			s.addTask(t, filepath.Join(allocDir, a.ID, t.Name))
		}
	}
	return all
}

func (s *suspect) addTask(t task, taskDir string) {
	estimate := templatecost.WithMostData()
	for _, template := range t.Templates {
		parsed, err := templatecost.Parse(template.EmbeddedTmpl, template.LeftDelim, template.RightDelim)
		if err != nil || template.SourcePath != "" {
			s.cost = math.Inf(1)
		} else {
			estimate.Add(parsed)
		}
		s.addFile(taskDir, template.DestPath)
		s.addFile(taskDir, template.SourcePath)
	}
	s.cost += estimate.Cost()
	if t.Identity.Env || t.Identity.File { // the task can send the client requests, at secrets/api.sock
		s.cost += harmlessCost
	}
}

// addFile looks at a file that the client reads whole, and that the task can replace.
func (s *suspect) addFile(taskDir, written string) {
	relative, err := confinement.TaskPath(written)
	if err != nil || strings.Contains(relative, "${") { // only the client knows which file that is
		s.cost = math.Inf(1)
		return
	}
	info, err := os.Lstat(filepath.Join(taskDir, relative))
	if err == nil && info.Mode().IsRegular() && info.Size() > harmlessCost {
		s.hasHugeFile = true
	}
}
