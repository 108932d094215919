package measure

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// tenure is the time for which a lease held a slot, as the journal has it.
type tenure struct {
	lease       *joulev1.Lease
	epoch       int
	from, until int64
	why         string // the reason of the move; "": the lease was opened with the slot
}

// checkJournal reads the slots' history from the journal. It returns the moves that no
// injected fault explains, and for how many ms two leases were paid for one slot.
func (m *failoverRun) checkJournal(ctx context.Context) (others []OtherMove, paidTwice int64, err error) {
	r, err := m.Cluster.API.ListLeases(ctx, &joulev1.ListLeasesRequest{Customer: "acme"})
	if err != nil {
		return nil, 0, err
	}
	slots := map[int][]tenure{}
	for _, l := range r.Leases {
		e, err := m.Cluster.API.ExplainLease(ctx, &joulev1.ExplainLeaseRequest{LeaseId: l.Id, PageSize: 10_000})
		if err != nil {
			return nil, 0, err
		}
		var slot, pool, epoch int
		for _, entry := range e.Entries {
			switch entry.Kind {
			case "slot taken":
				if _, err := fmt.Sscanf(entry.Text, "slot %d of pool %d, epoch %d", &slot, &pool, &epoch); err != nil {
					return nil, 0, fmt.Errorf("entry %d: %q: %w", entry.Seq, entry.Text, err)
				}
				slots[slot] = append(slots[slot], tenure{lease: l, epoch: epoch, from: entry.UnixMs})
			case "slot left":
				until, err := paidUntil(entry.Text)
				if err != nil {
					return nil, 0, fmt.Errorf("entry %d: %w", entry.Seq, err)
				}
				slots[slot][len(slots[slot])-1].until = until
			case "slot moved":
				slots[slot][len(slots[slot])-1].why = entry.Text
			}
		}
	}
	for _, tenures := range slots {
		slices.SortFunc(tenures, func(a, b tenure) int { return a.epoch - b.epoch })
		for i := 1; i < len(tenures); i++ {
			paidTwice += max(tenures[i-1].until-tenures[i].from, 0)
		}
	}
	pool, err := m.Cluster.API.GetPool(ctx, &joulev1.GetPoolRequest{Job: "service"})
	return otherMoves(slots, m.faults, pool.GetMoves()), paidTwice, err
}

// paidUntil parses the time in a "slot left" entry.
func paidUntil(text string) (int64, error) {
	_, at, _ := strings.Cut(text, "paid until ")
	t, err := time.Parse(time.RFC3339, at)
	return t.UnixMilli(), err
}
