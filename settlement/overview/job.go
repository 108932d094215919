package overview

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	openTasksMax   = 200
	closedTasksMax = 20
)

// group is the open leases of one of a job's groups.
type group struct {
	tasks taskCounts
	slots int // of its pool; 0: it has none
}

// Job returns one job with its groups and tasks, also if Nomad has forgotten it.
func (o *Overview) Job(ctx context.Context, customer, name string, before ledger.LeaseID) (*joulev1.GetJobResponse, error) {
	c, err := o.customer(ctx, customer)
	if err != nil {
		return nil, err
	}
	var open []ledger.LeaseID
	groups := map[string]group{}
	w, err := o.workload(ctx, c, func(l *ledger.Ledger, j *job, p ledger.Pace) {
		if j.name != name {
			return
		}
		le, _ := l.Lease(p.Lease)
		pool, _ := l.Pool(le.Pool)
		of := o.src.GroupOf(le.Group)
		g := group{groups[of].tasks, int(pool.Slots)}
		g.tasks.add(p.Standby, o.isSilent(p.Host))
		groups[of], open = g, append(open, p.Lease)
	})
	if err != nil {
		return nil, err
	}
	j, out := w.job(name), &joulev1.GetJobResponse{NomadError: nomadTrouble(w.nomadErr)}
	if err := o.src.Node.ReadHere(func(l *ledger.Ledger) {
		w.readBooks(l, j)
		for _, id := range slices.Backward(open[max(len(open)-openTasksMax, 0):]) {
			out.OpenTasks = append(out.OpenTasks, o.showTask(l, id))
		}
	}); err != nil {
		return nil, err
	}
	if j.Leases == 0 && o.src.PastJob != nil {
		past, err := o.src.PastJob(ctx, c.ID, name)
		if err != nil && j.nomad == nil { // a deploy must be able to follow its new job without the index
			return nil, err
		}
		if past.Leases > 0 {
			j.Job = past
		}
	}
	if j.Leases == 0 && j.nomad == nil {
		if w.nomadErr != nil && name != "" {
			return nil, fmt.Errorf("%w: job %.140q has had no task, and only Nomad knows whether it exists", nomad.ErrUnreachable, name)
		}
		return nil, missing("job", name)
	}
	if out.Job, err = o.showJob(ctx, w, j); err != nil {
		return nil, err
	}
	out.Groups = o.showGroups(ctx, j, groups)
	return out, o.addClosedTasks(ctx, c.ID, j, before, out)
}

// addClosedTasks walks a job's leases backwards, from its newest or from the one before a lease.
func (o *Overview) addClosedTasks(ctx context.Context, customer ledger.CustomerID, j *job, before ledger.LeaseID, out *joulev1.GetJobResponse) error {
	next := j.Last
	if before != 0 {
		var from ledger.Lease
		var forgotten bool
		if err := o.src.Node.ReadHere(func(l *ledger.Ledger) {
			from, _ = l.Lease(before)
			next, forgotten = l.PreviousOfJob(before), l.Forgotten(before)
		}); err != nil || forgotten { // the list ends with the leases that the ledger has
			return err
		}
		if from.Customer != customer || from.Job != j.name {
			return &ledger.Error{Code: ledger.CodeInvalid, Msg: fmt.Sprintf("before_lease: want a lease of job %q, got %d", j.name, before)}
		}
	}
	return o.scan(ctx, func(l *ledger.Ledger) bool {
		if at, _ := l.Place(next); at.Closed {
			out.MoreClosed = len(out.ClosedTasks) == closedTasksMax
			if out.MoreClosed {
				return false
			}
			out.ClosedTasks = append(out.ClosedTasks, o.showTask(l, next))
		}
		next = l.PreviousOfJob(next)
		return next != 0
	})
}

func (o *Overview) showTask(l *ledger.Ledger, id ledger.LeaseID) *joulev1.JobTask {
	le, _ := l.Lease(id)
	host, _ := l.HostByID(le.Host)
	supplier, _ := l.SupplierByID(le.Supplier)
	return &joulev1.JobTask{LeaseId: uint64(id), Group: o.src.GroupOf(le.Group), Task: le.Task, Host: host.Name, Supplier: supplier.Name,
		Condition: o.judgeTask(l, &le), OpenedUnixMs: int64(le.Opened), WallMs: le.Billed.WallMs + le.Standby.WallMs, ChargedNusd: int64(le.ChargedNUSD)}
}

func (o *Overview) judgeTask(l *ledger.Ledger, le *ledger.Lease) *joulev1.Condition {
	switch le.Reason {
	case ledger.CloseNone:
	case ledger.CloseFunds:
		return condition(warning, "stopped", whatRanOut(l, le), "")
	case ledger.CloseNotRun:
		return condition(warning, "never started", "", "")
	case ledger.CloseOperator:
		return condition(warning, "stopped", "by an operator", "")
	case ledger.CloseHostLost:
		return condition(warning, "host lost", "paid up to its last report", "")
	default:
		return condition(idle, "ended", "", "")
	}
	switch report, member := o.src.Witness.LastReport(le.ID); {
	case o.isSilent(le.Host):
		return condition(critical, "host silent", "paid up to its last report", "")
	case le.StopAsked == ledger.CloseOperator:
		return condition(warning, "stops", "the account was suspended", "")
	case le.StopAsked != ledger.CloseNone:
		return condition(warning, "stops", whatRanOut(l, le), "")
	case report.Leaving, report.Ended, report.Draining:
		return condition(idle, "finishes", "", "")
	case member && !report.Ready:
		return condition(warning, "gets ready", "", "")
	case le.Epoch == 0 && le.StandbyPercent == 0:
		return condition(idle, "stands by", "free of charge", "")
	case le.Epoch == 0:
		return condition(idle, "stands by", fmt.Sprintf("at %d%% of the price", le.StandbyPercent), "")
	}
	return condition(good, "runs", "", "")
}

// whatRanOut says why a lease was stopped for funds. The ledger has one reason for money and
// budget, so this goes by what the job has cost until now.
func whatRanOut(l *ledger.Ledger, le *ledger.Lease) string {
	if l.OutOfBudget(le.ID) {
		return "the budget of " + dollars(le.Budget) + " was used up"
	}
	return "the money ran out"
}

func (o *Overview) showGroups(ctx context.Context, j *job, groups map[string]group) (out []*joulev1.JobGroup) {
	allocs := cmp.Or(j.nomad, &nomad.Job{}).Groups
	names := slices.AppendSeq(slices.Collect(maps.Keys(groups)), maps.Keys(allocs))
	slices.Sort(names)
	sizes := map[string]future[*joulev1.MovesResponse]{} // only the leader knows why it sized a pool
	for _, s := range j.services {
		if s.Scaling != nil && o.src.Cluster != nil {
			sizes[s.Group] = o.sizes.ask(o.timing, s.Pool, func(ctx context.Context) (*joulev1.MovesResponse, error) { return o.src.Cluster.Moves(ctx, s.Pool) })
		}
	}
	for _, name := range slices.Compact(names) {
		g, why := groups[name], "as the job says"
		switch {
		case sizes[name] != nil:
			sized, _ := sizes[name](ctx)
			why = join(": ", "autoscaled", phrase(sized.GetSize().GetWhy()))
		case g.slots > 0:
			why = fmt.Sprintf("the job keeps %d active; any others are standbys", g.slots)
		case g.tasks == taskCounts{}:
			why = ""
		}
		if queued := allocs[name].Queued; queued > 0 {
			why = join("; ", why, join(": ", count(queued, "waits for a host", "wait for a host"), j.whyUnplaced(name)))
		}
		out = append(out, &joulev1.JobGroup{Name: name, Size: cmp.Or(g.tasks.String(), "no task"), Why: why})
	}
	return out
}
