package tenants

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/ledger"
)

func TestWhenUnpaidRoomEnds(t *testing.T) {
	const limit, never = 10 * time.Minute, 0
	whole, prestart := admission.Room{Tasks: 1, MemoryMiB: 8192}, admission.Room{Tasks: 1, MemoryMiB: 64}
	type state struct {
		alloc, job, node string
		paid             admission.Room
	}
	for name, c := range map[string]struct {
		at                 func(minute int) state
		allocStop, jobStop int // the first minute in which that is due
	}{
		"pays":                     {func(int) state { return state{"a", "j", "n1", whole} }, never, never},
		"waits on one supplier":    {func(int) state { return state{"a", "j", "n1", admission.Room{}} }, 10, 60},
		"on the operator's node":   {func(int) state { return state{"a", "j", "other", admission.Room{}} }, never, never},
		"runs a prestart download": {func(int) state { return state{"a", "j", "n1", prestart} }, 60, never},
		"replaces its allocation before the limit": {func(m int) state {
			return state{fmt.Sprint(m / 9), "j", fmt.Sprint("n", 1+m/9%2), admission.Room{}}
		}, never, 20},
		"starts slowly after one supplier has withheld it": {func(m int) state {
			switch {
			case m < 20:
				return state{fmt.Sprint(m / 10), "j", "n1", admission.Room{}}
			case m < 23:
				return state{"third", "j", "n2", admission.Room{}}
			}
			return state{"third", "j", "n2", whole}
		}, never, never},
		"is periodic": {func(m int) state {
			return state{fmt.Sprint(m / 5), fmt.Sprint("j/periodic-", m/5), fmt.Sprint("n", 1+m/5%2), admission.Room{}}
		}, never, 20},
		"pays for one minute in five": {func(m int) state {
			if m%5 == 4 {
				return state{"a", "j", "n1", whole}
			}
			return state{"a", "j", "n1", admission.Room{}}
		}, 16, 98},
	} {
		var clock clocks
		allocStop, jobStop := never, never
		for minute := range 120 {
			now := c.at(minute)
			a := allocation{ID: now.alloc, Namespace: "acme", JobID: now.job, NodeID: now.node}
			a.AllocatedResources.Tasks = map[string]api.AllocatedTaskResources{"t": {Memory: api.AllocatedMemoryResources{MemoryMB: whole.MemoryMiB}}}
			idle := clock.advance(time.Minute, market{[]allocation{a}, map[string]admission.Room{a.ID: now.paid},
				map[string]ledger.Customer{"acme": {Name: "acme"}}, map[string]string{"n1": "ann", "n2": "bob"}})
			for _, job := range idle {
				if allocStop == never && job.allocs[0].unpaidFor >= limit {
					allocStop = minute
				}
				if jobStop == never && job.mustStop(limit) {
					jobStop = minute
				}
			}
		}
		if allocStop != c.allocStop || jobStop != c.jobStop {
			t.Errorf("%s: the allocation is stopped in minute %d and the job in %d, want %d and %d", name, allocStop, jobStop, c.allocStop, c.jobStop)
		}
	}
}
