package ledger

import (
	"errors"
	"fmt"
	"math"
	"slices"
)

// Gone lists the forgotten rows of the tables whose rows are known by number. Leases are counted
// without the numbers that recoveries have skipped.
type Gone struct{ Leases, Jobs, Members, Tenures, Offences []Run }

func (l *Ledger) stateOfForgetting(st *State) {
	st.Forgetting = l.forgetting
	st.Gone = Gone{Leases: l.leases.slab.runs(), Jobs: l.jobNames.runs(), Members: l.members.runs(), Tenures: l.tenures.runs(), Offences: l.offences.runs()}
	st.RatePages, st.Recalled = slices.Clone(l.ratePages), slices.Clone(l.recalled)
	st.UnsortedKeys = l.unsorted.state()
	st.BriefKeys = [2]Table[KeyState]{l.brief[0].state(), l.brief[1].state()}
}

// restoreGone comes before the tables whose numbers it decides.
func (l *Ledger) restoreGone(st *State) error {
	p, gone := st.Forgetting, &st.Gone
	if p.Turned == 0 {
		rows := len(gone.Leases) + len(gone.Jobs) + len(gone.Members) + len(gone.Tenures) + len(gone.Offences) + len(st.RatePages) + len(st.Recalled)
		keys := max(st.UnsortedKeys.Count, st.BriefKeys[0].Count, st.BriefKeys[1].Count)
		if p != (Forgetting{}) || rows > 0 || keys > 0 {
			return errors.New("restore forgetting: something is forgotten before the first Forget")
		}
		return nil
	}
	if p.Turned < 0 || p.Turned > st.Now || !st.RevisedTwice || p.Next > math.MaxUint32 || p.ManualRate < 0 || p.Next == 0 && st.UnsortedKeys.Count > 0 {
		return fmt.Errorf("restore forgetting: %+v", p)
	}
	for _, runs := range [][]Run{gone.Leases, gone.Jobs, gone.Members, gone.Tenures, gone.Offences} {
		least := uint64(1)
		for _, run := range runs {
			if uint64(run.First) < least || run.Last < run.First || uint64(run.Last) > st.EntryCount { // each row began with an entry
				return fmt.Errorf("restore forgotten rows: %+v is out of range or out of order", run)
			}
			least = uint64(run.Last) + 2
		}
	}
	if n := len(st.RatePages); n > 0 && (!slices.IsSorted(st.RatePages) || st.RatePages[0] == 0 || st.RatePages[n-1] > st.EntryCount) {
		return errors.New("restore forgotten rates: their entries are out of range or out of order")
	}
	l.forgetting, l.ratePages = p, slices.Clone(st.RatePages)
	l.leases.slab.expectGone(gone.Leases)
	l.leaseTerms.slab.expectGone(gone.Leases)
	l.lists.next.slab.expectGone(gone.Leases)
	l.lists.prev.slab.expectGone(gone.Leases)
	l.running.links.slab.expectGone(gone.Leases)
	l.members.expectGone(gone.Members)
	l.tenures.expectGone(gone.Tenures)
	l.offences.expectGone(gone.Offences)
	l.jobs.expectGone(gone.Jobs)
	l.jobNames.expectGone(gone.Jobs)
	l.lists.ofJob.expectGone(gone.Jobs)
	return nil
}

func (l *Ledger) restoreJobPast(row int, past JobPast) error {
	if past == (JobPast{}) {
		return nil
	}
	if past.Leases == 0 || past.Charged < 0 || past.Budget < 0 || !l.Forgets() {
		return fmt.Errorf("forgotten leases %+v", past)
	}
	l.jobNames.edit(row).past = past
	l.jobs.edit(row).charged = past.Charged
	l.keepJobName(uint32(row))
	return nil
}

// restoreForgetting comes after all other tables.
func (l *Ledger) restoreForgetting(st *State) error {
	if !l.Forgets() {
		return nil
	}
	if len(l.leases.slab.ahead)+len(l.jobs.ahead)+len(l.members.ahead)+len(l.tenures.ahead)+len(l.offences.ahead) > 0 {
		return errors.New("restore forgotten rows: some lie beyond their table")
	}
	for i, keys := range [...]*Table[KeyState]{&st.UnsortedKeys, &st.BriefKeys[0], &st.BriefKeys[1]} {
		into := [...]*keyTable{&l.unsorted, &l.brief[0], &l.brief[1]}[i]
		err := restoreTable("key", keys, func(_ int, k *KeyState) error {
			if i > 0 && k.Code != CodeOK {
				return fmt.Errorf("%.99q is a refusal", k.Key)
			}
			return l.restoreKey(into, k)
		})
		if err != nil {
			return err
		}
	}
	return l.recalled.restore("recalled lease", st.Recalled, l.leases.last(), l.checkRecall)
}
