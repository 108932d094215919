package audit

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
)

// link is an entry's word about an earlier one. They are few, and are checked
// by going through the journal a second time.
type link struct {
	by, block uint64 // the entry that says it, and its block
	entry     uint64 // what it points at
	lease     ledger.LeaseID

	account ledger.AccountID // of a corrected deposit: that it went to; 0: it is none
	moved   int64            // of it, by all its corrections so far

	evidence bool // of a fine; else a correction
	hash     ledger.Hash
	reason   ledger.FineReason
	own      bool        // the ledger's own evidence
	after    ledger.Time // it must be younger
}

// checkLinks goes through the journal again, if there is anything to look up.
func (a *auditor) checkLinks(ctx context.Context, frames iter.Seq2[journal.Frame, error]) error {
	links, recalled := a.books.links, a.books.recalledTotals()
	if len(links)+len(recalled) == 0 {
		return nil
	}
	slices.SortStableFunc(links, func(x, y link) int { return cmp.Compare(x.entry, y.entry) })
	var read uint64
	for f, err := range frames {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil && read < a.r.Blocks {
			return err // the first pass got further: an archive can fail in between
		}
		read++
		if err != nil || len(links)+len(recalled) == 0 {
			break // what can't be read was found the first time
		}
		entries := f.Block.Entries
		for i := range entries {
			if totals := recalled[entries[i].LeaseID()]; totals != nil {
				addToTotals(totals, &entries[i])
			}
			for len(links) > 0 && links[0].entry <= entries[i].Seq {
				if l := &links[0]; l.entry == entries[i].Seq {
					a.checkLink(l, &entries[i])
				}
				links = links[1:]
			}
		}
	}
	a.checkRecalls(recalled)
	return nil
}

func (a *auditor) checkLink(l *link, e *ledger.Entry) {
	if l.account != 0 {
		if t := &e.Transfer; e.Kind != ledger.EntryTransfer || !t.IsDeposit() || t.Credit != l.account || t.Amount < l.moved {
			a.r.find(CheckCorrections, l.block, l.by, "%d of a deposit to account %d are moved, but entry %d is %s", l.moved, l.account, l.entry, show(e))
		}
		return
	}
	if !l.evidence {
		if e.LeaseID() != l.lease {
			a.r.find(CheckCorrections, l.block, l.by, "the correction of lease %d corrects entry %d, which is about lease %d", l.lease, l.entry, e.LeaseID())
		}
		return
	}
	if e.Time <= l.after {
		a.r.find(CheckFines, l.block, l.by, "the evidence in entry %d is of %d, void at %d or before", l.entry, e.Time, l.after)
	}
	if !l.own {
		return
	}
	ok := false
	switch f := e.Fact.(type) {
	case *ledger.RecordRefused:
		ok = l.reason == ledger.FineEquivocation && f.Status == ledger.RecordEquivocation && f.Record.Lease == l.lease && f.Record.Hash == l.hash
	case *ledger.LeaseClosed:
		ok = l.reason == ledger.FineHostLost && f.Reason == ledger.CloseHostLost && f.ID == l.lease
	}
	if !ok {
		a.r.find(CheckFines, l.block, l.by, "entry %d is no evidence for %s on lease %d: %s", l.entry, l.reason, l.lease, show(e))
	}
}
