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
	// harmlessCost is the cost below which a job can't overload the client.
	harmlessCost = memoryMax / 4
	// recordCopies is how many times over the client holds an allocation's record in memory, at most.
	recordCopies = 8
	// repeatWithin is how soon after its start the client fails if the cause is still there.
	repeatWithin = 2 * time.Minute
)

// suspect is a job that has allocations on this host.
type suspect struct {
	allocs         []allocation
	cost           float64 // that it could cause in the client, in bytes
	hasEndlessFile bool    // where the client reads a template or its last result
	wasServed      bool    // the client had such a file of the job open, or a connection at its secrets/api.sock
	running        bool
	created        int64 // of its newest allocation
}

// blame fails the job that most likely overloaded the client, which would otherwise do the same after its restart.
// The client has just ended.
func blame(d dirs, o *overload, started time.Time, log *slog.Logger) error {
	state, err := openState(d.state)
	if err != nil {
		return err
	}
	defer state.close()
	allocs, err := state.allocations()
	if err != nil {
		return err
	}
	// A template goes on after its job was stopped. If such a job is chosen, no other is failed in its place.
	allocs = slices.DeleteFunc(allocs, func(a allocation) bool {
		return !a.live && (a.ended.Before(started) || time.Since(a.ended) > repeatWithin)
	})
	culprit := choose(suspects(allocs, d.alloc, o), time.Since(started))
	if culprit == nil {
		return nil
	}
	job := culprit.allocs[0]
	log.Error("failing the job that most likely overloaded the Nomad client", "namespace", job.Namespace, "job", job.JobID)
	return state.fail(culprit.allocs, fmt.Sprintf("Stopped by the host: its Nomad client %s, most likely for this job. "+
		"Keep templates, their files and requests to secrets/api.sock small", o.cause))
}

// choose returns the likeliest cause, or nil. It leaves running work alone until the client has failed again
// right after a restart, unless a file shows the cause.
func choose(all []*suspect, uptime time.Duration) *suspect {
	all = slices.DeleteFunc(all, func(s *suspect) bool {
		isHarmless := s.cost < harmlessCost && !s.wasServed
		return !s.hasEndlessFile && (isHarmless || s.running && uptime > repeatWithin)
	})
	if len(all) == 0 {
		return nil
	}
	return slices.MaxFunc(all, func(a, b *suspect) int {
		return cmp.Or(
			compareBools(a.hasEndlessFile, b.hasEndlessFile),
			compareBools(!a.running, !b.running),
			compareBools(a.wasServed, b.wasServed),
			cmp.Compare(a.cost, b.cost),
			cmp.Compare(a.created, b.created))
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
func suspects(allocs []allocation, allocDir string, o *overload) (all []*suspect) {
	byJob := map[[2]string]*suspect{}
	for _, a := range allocs {
		key := [2]string{a.Namespace, a.JobID}
		if byJob[key] == nil {
			byJob[key] = &suspect{}
			all = append(all, byJob[key])
		}
		byJob[key].add(a, filepath.Join(allocDir, a.ID), o)
	}
	return all
}

func (s *suspect) add(a allocation, dir string, o *overload) {
	s.allocs = append(s.allocs, a)
	s.running = s.running || a.running
	s.wasServed = s.wasServed || hasPathOf(o.callers, a.ID)
	s.created = max(s.created, a.CreateTime)
	s.cost += float64(recordCopies * a.recordBytes)
	estimate := templatecost.WithMostData(a.recordBytes) // the record has the tasks' environment
	for _, t := range a.tasks() {
		for _, template := range t.Templates {
			parsed, err := templatecost.Parse(template.EmbeddedTmpl, template.LeftDelim, template.RightDelim)
			if err != nil || template.SourcePath != "" {
				s.cost = math.Inf(1)
			} else {
				estimate.Add(parsed)
			}
			s.addFile(filepath.Join(dir, t.Name), template.DestPath)
			s.addFile(filepath.Join(dir, t.Name), template.SourcePath)
			s.wasServed = s.wasServed || hasPathOf(o.endlessFiles, a.ID)
		}
	}
	s.cost += estimate.Cost()
}

// addFile looks at a file that the client reads whole, and that the task can replace.
func (s *suspect) addFile(taskDir, written string) {
	relative, err := confinement.TaskPath(written)
	if err != nil || strings.Contains(relative, "${") { // only the client knows which file that is
		s.cost = math.Inf(1)
		return
	}
	info, err := os.Lstat(filepath.Join(taskDir, relative))
	if err == nil && isEndless(info) {
		s.hasEndlessFile = true
	}
}
