package turns

import (
	"cmp"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/nomad"
)

// firstPatience is how long a job first waits for a kept host before it tries another. A run there may never end.
const firstPatience = 12 * time.Hour

// Kept is the host on which room is kept for a job.
type Kept struct {
	Host      string
	Until     time.Time     // then it chooses again
	Patience  time.Duration // doubles each time, so that it finally outlasts any run that ends
	WasPassed bool          // a later run of its kind has found room on a host that suits it
	// WasUnused says that the host has had room for a job in Nomad, and Nomad hasn't placed it there.
	WasUnused bool
}

// Outlook says what a host offers once its runs have ended.
type Outlook struct {
	Lasting   *nomad.Node // with the room that its services leave
	OldestRun time.Time   // when that was placed
}

// hosts hands out room to one job after another.
type hosts struct {
	in   *Input
	free []*nomad.Node // less the room that Nomad is about to give away
	open []*nomad.Node // less the kept room too
	kept map[nomad.JobID]Kept

	keepers  []keeper
	keeps    map[string]bool // the namespaces whose jobs in Nomad keep a host
	isFull   map[string]bool // the shapes that have found no room. Room only shrinks, so a long queue costs little
	inNomad  map[string]bool // the shapes of which Nomad can't place a run
	fitSpace nomad.Fit
}

type keeper struct {
	*Job
	host int
}

// newHosts remembers a job's kept host for as long as the job waits, also if this order ends before it.
// A run would otherwise lose its host between the leader's first decision and its final one.
func newHosts(in *Input) *hosts {
	h := &hosts{in: in, free: slices.Clone(in.Hosts), open: slices.Clone(in.Hosts), kept: map[nomad.JobID]Kept{},
		keeps: map[string]bool{}, isFull: map[string]bool{}, inNomad: map[string]bool{}}
	for _, job := range in.Jobs {
		if kept, exists := in.Kept[job.JobID]; exists {
			h.kept[job.JobID] = kept
		}
	}
	return h
}

func (h *hosts) fits(job *Job, node *nomad.Node) bool { return job.Need.FitOn(node, &h.fitSpace) == "" }

// offer reports whether a queued run can start. It keeps room for a job that finds none.
func (h *hosts) offer(job *Job) bool {
	if job.Stage == Queued && h.isFull[job.Shape] {
		return false
	}
	i := slices.IndexFunc(job.Suits, func(host int) bool { return h.fits(job, h.open[host]) })
	if job.Stage == Queued {
		h.notePassing(job)
	} else {
		h.noteUse(job)
	}
	switch {
	case i < 0:
		h.isFull[job.Shape] = job.Stage == Queued
		h.keepRoom(job)
	case job.Stage == Queued:
		return !h.inNomad[job.Shape]
	case job.Stage == Scheduling:
		host := job.Suits[i]
		h.free[host] = job.Need.Taken(h.free[host])
		h.open[host] = job.Need.Taken(h.open[host])
	default: // Nomad takes that room by itself, or knows a reason against it. A whole sweep must not follow this run into Nomad.
		h.inNomad[job.Shape] = true
	}
	return false
}

// barred returns the hosts on which a job fits only in the kept room. Nomad knows nothing of kept room, and could place the
// job there unless its shortlist leaves these hosts out.
func (h *hosts) barred(job *Job) (names []string) {
	for _, k := range h.keepers {
		if h.fits(job, h.free[k.host]) && !h.fits(job, h.open[k.host]) {
			names = append(names, h.free[k.host].Host)
		}
	}
	return names
}

// notePassing marks the queued runs that a later one of their kind could pass.
func (h *hosts) notePassing(later *Job) {
	for _, k := range h.keepers {
		kept := h.kept[k.JobID]
		if kept.WasPassed || k.Stage != Queued || (k.Demand.GPUs > 0) != (later.Demand.GPUs > 0) {
			continue
		}
		kept.WasPassed = slices.ContainsFunc(later.Suits, func(host int) bool { return h.fits(later, h.free[host]) && slices.Contains(k.Suits, host) })
		h.kept[k.JobID] = kept
	}
}

// noteUse notes whether a job in Nomad takes the room on its kept host. It may have a constraint that only Nomad can
// judge, and that no host meets. Such a job would empty the host again and again, and never pay for it.
func (h *hosts) noteUse(job *Job) {
	kept := h.kept[job.JobID]
	host := slices.IndexFunc(h.free, func(node *nomad.Node) bool { return node.Host == kept.Host })
	switch {
	case kept.Host == "" || host < 0:
	case h.free[host].Jobs[job.JobID] > 0: // it waits for a further task
		delete(h.kept, job.JobID)
	case job.Stage != Scheduling && h.fits(job, h.free[host]):
		kept.WasUnused = true
		h.kept[job.JobID] = kept
	}
}

// keepRoom keeps a host for a job that has found no room. Otherwise small runs would take each card as it becomes free, and
// a run that needs a whole host would never start. Kept room is idle, so queued runs keep only one of the hosts that suit
// them, and each customer's jobs in Nomad one more.
func (h *hosts) keepRoom(job *Job) {
	isRival := func(k keeper) bool { return k.Stage == Queued && slices.Contains(job.Suits, k.host) }
	if job.Stage == Queued && slices.ContainsFunc(h.keepers, isRival) || job.Stage != Queued && h.keeps[job.Namespace] {
		return
	}
	host, kept := h.choose(job)
	if host < 0 {
		return
	}
	h.keeps[job.Namespace] = h.keeps[job.Namespace] || job.Stage != Queued
	h.keepers = append(h.keepers, keeper{job, host})
	h.kept[job.JobID] = kept
	h.open[host] = job.Need.Taken(h.open[host])
}

// choose returns the host that was kept before, or else the one that will probably have room first; -1: there is none.
func (h *hosts) choose(job *Job) (host int, _ Kept) {
	type candidate struct {
		host, freeCards int
		oldestRun       time.Time
	}
	kept := h.kept[job.JobID]
	isOverdue := kept.Host != "" && h.in.Now.After(kept.Until)
	if kept.WasUnused && !isOverdue {
		return -1, Kept{}
	}
	var candidates []candidate
	for _, host := range job.Suits {
		node := h.free[host]
		isKept := slices.ContainsFunc(h.keepers, func(k keeper) bool { return k.host == host })
		if isKept || node.Jobs[job.JobID] > 0 { // a service's tasks usually need different hosts
			continue
		}
		outlook := h.in.Outlook(node)
		// Services don't end. If they leave too little of a host, keeping it would only keep it idle.
		if !h.fits(job, outlook.Lasting) {
			continue
		}
		if node.Host == kept.Host && !isOverdue {
			return host, kept
		}
		_, _, cards := node.Free()
		if job.Demand.GPUs == 0 || isOverdue {
			cards = nil
		}
		candidates = append(candidates, candidate{host, len(cards), outlook.OldestRun})
	}
	if len(candidates) == 0 {
		return -1, Kept{}
	}
	// Nobody knows when a run ends, but the longer it has run, the longer it usually goes on.
	best := slices.MaxFunc(candidates, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.freeCards, b.freeCards), a.oldestRun.Compare(b.oldestRun))
	})
	kept.Patience = max(kept.Patience, firstPatience)
	if isOverdue {
		kept.Patience *= 2
	}
	kept.WasUnused = false
	kept.Host, kept.Until = h.free[best.host].Host, h.in.Now.Add(kept.Patience)
	return best.host, kept
}
