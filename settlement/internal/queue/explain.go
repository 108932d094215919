package queue

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/internal/turns"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Explain gives held runs their places and reasons. They aren't in the records, because they change with other runs.
// If the queue can't be read, the runs keep the reason that Nomad has.
func (q *Queue) Explain(ctx context.Context, namespace string, runs []*joulev1.Run) {
	held := map[nomad.JobID]*joulev1.Run{}
	for _, run := range runs {
		if run.State == joulev1.RunWaiting {
			held[nomad.JobID{Namespace: namespace, ID: run.Name}] = run
		}
	}
	if len(held) == 0 || q.State.Sync(ctx) != nil {
		return
	}
	v, err := q.gather(ctx)
	if err != nil || !v.hasHeld() {
		return
	}
	result, err := q.order(v, true)
	if err != nil {
		return
	}
	for _, turn := range result.Turns {
		if run := held[turn.JobID]; run != nil && turn.Wait != turns.ForVolume { // package runs names the writer ahead of it
			run.Place, run.Detail = uint32(turn.Place), v.reason(turn, result.Kept[turn.JobID])
		}
	}
}

func (v *view) reason(turn *turns.Turn, kept turns.Kept) string {
	switch turn.Wait {
	case turns.Starts:
		return "its turn has come"
	case turns.ForHost:
		if why := v.prospects[turn.Shape].WhyNone; why != "" {
			return "no host can take it: " + why
		}
		return fmt.Sprintf("your older runs ask for %d different kinds of hosts, and the queue looks at no more", shapesMax)
	case turns.ForQuota:
		limit := exceeded(v.teams[turn.Namespace], turn.Demand)
		if turn.Place == 0 {
			return fmt.Sprintf("it needs more than your quota of %s: ask the operator", limit)
		}
		return fmt.Sprintf("number %d of your runs that wait for your quota of %s", turn.Place, limit)
	}
	what := "CPU and memory"
	if turn.Demand.GPUs > 0 {
		what = "GPUs"
	}
	reason := fmt.Sprintf("number %d in the queue for %s: the hosts that fit are busy", turn.Place, what)
	if kept.WasPassed {
		reason += ", and " + kept.Host + " is kept for it"
	}
	return reason
}

// exceeded names the limit of which a run and its customer's jobs would use the largest part.
func exceeded(team turns.Team, demand admission.Room) string {
	after, quota := team.Used.Plus(demand), team.Quota
	part := func(used, limit int64) float64 { return float64(used) / float64(max(limit, 1)) }
	tasks, memory := part(after.Tasks, quota.Tasks), part(after.MemoryMiB, quota.MemoryMiB)
	switch {
	case demand.GPUs > 0 && part(after.GPUs, quota.GPUs) >= max(tasks, memory):
		return count(quota.GPUs, "GPU")
	case memory > tasks:
		return fmt.Sprintf("%d MiB", quota.MemoryMiB)
	}
	return count(quota.Tasks, "task")
}

func count(n int64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Customers returns what each customer uses, and how many of its runs wait for their turn.
func (q *Queue) Customers(ctx context.Context) ([]*joulev1.CustomerUse, error) {
	if err := q.State.Sync(ctx); err != nil {
		return nil, err
	}
	v, err := q.gather(ctx)
	if err != nil {
		return nil, err
	}
	uses := map[string]*joulev1.CustomerUse{}
	of := func(namespace string) *joulev1.CustomerUse {
		if uses[namespace] == nil {
			uses[namespace] = &joulev1.CustomerUse{}
		}
		return uses[namespace]
	}
	for _, a := range q.State.HoldingRoom(api.AllNamespacesNamespace) {
		use, room := of(a.Namespace), a.Reserved()
		use.Tasks += uint64(room.Tasks)
		use.CpuMhz += uint64(room.MHz)
		use.MemoryMib += uint64(room.MemoryMiB)
		use.Gpus += uint64(room.GPUs)
	}
	for id, w := range v.waiting {
		if w.stage == turns.Queued {
			use := of(id.Namespace)
			use.WaitingRuns++
			use.LongestWaitMs = max(use.LongestWaitMs, time.Since(w.spec.Waiting.Submitted).Milliseconds())
		}
	}
	var list []*joulev1.CustomerUse
	for namespace, use := range uses {
		use.Customer, _, err = q.customerOf(namespace)
		if err != nil {
			return nil, err
		}
		if use.Customer != "" {
			list = append(list, use)
		}
	}
	slices.SortFunc(list, func(a, b *joulev1.CustomerUse) int { return cmp.Compare(a.Customer, b.Customer) })
	return list, nil
}
