package ledger_test

import (
	"slices"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func (b *bench) proposeFine() ledger.FineID {
	b.now += 1000
	evidence := []ledger.Evidence{{Entry: b.l.EntryCount()}}
	return ledger.FineID(b.must(&ledger.ProposeFine{Operator: "ann", Why: "w",
		FineCase: ledger.FineCase{Supplier: "west-dc", Reason: ledger.FineBreach, Evidence: evidence}}).ID)
}

// finesEnded returns the fines that one Tick ends, in their order.
func finesEnded(l *ledger.Ledger, now ledger.Time) (ids []ledger.FineID) {
	l.TakeEntries()
	l.Apply(now, &ledger.Envelope{Command: &ledger.Tick{}})
	for _, e := range l.TakeEntries() {
		if changed, ok := e.Fact.(*ledger.FineChanged); ok {
			ids = append(ids, changed.ID)
		}
	}
	return ids
}

// overtakenFine has fine 1 put off until after fine 2.
func overtakenFine(t *testing.T, revision *ledger.SecondRevision, appeal bool) *bench {
	b := newBench(t, ledger.USD, ledger.Prices{Base: usd})
	b.must(revision)
	var putOff ledger.Command = &ledger.ApproveFine{Fine: b.proposeFine(), Operator: "bob"}
	if appeal {
		b.must(putOff)
		putOff = &ledger.AppealFine{Fine: 1, Supplier: "west-dc", Why: "w"}
	}
	b.proposeFine()
	b.now += 1000
	b.must(putOff)
	return b
}

// The amendment may come before the fines, or find one server with their earlier ends and one that was restored.
func TestF5_FinesEndInOneOrderAfterARestore(t *testing.T) {
	for _, appeal := range []bool{false, true} {
		for _, late := range []bool{false, true} {
			b := overtakenFine(t, &ledger.SecondRevision{Unamended: late}, appeal)
			for _, l := range []*ledger.Ledger{b.l, throughSnapshot(t, b.l)} {
				if late {
					l.Apply(b.now, &ledger.Envelope{Command: &ledger.SecondRevision{}})
				}
				if got := finesEnded(l, b.now+7*oneDay); !slices.Equal(got, []ledger.FineID{2, 1}) {
					t.Errorf("appeal %v, amended late %v: the fines end in the order %d", appeal, late, got)
				}
			}
		}
	}
}

func TestF5_OldJournalsKeepTheirOrder(t *testing.T) {
	for _, appeal := range []bool{false, true} {
		b := overtakenFine(t, &ledger.SecondRevision{Unamended: true}, appeal)
		if got := finesEnded(b.l, b.now+7*oneDay); !slices.Equal(got, []ledger.FineID{1, 2}) {
			t.Errorf("appeal %v: the fines end in the order %d", appeal, got)
		}
	}
}

// A Tick does a bounded amount of work, and a restored ledger doesn't know when a voided fine would have ended.
func TestF5_VoidedFinesDoNotFillATick(t *testing.T) {
	b := newBench(t, ledger.USD, ledger.Prices{Base: usd})
	b.must(&ledger.SecondRevision{})
	for range 1024 {
		b.must(&ledger.VoidFine{Fine: b.proposeFine(), Operator: "bob", Why: "w"})
	}
	open := b.proposeFine()
	for _, l := range []*ledger.Ledger{b.l, throughSnapshot(t, b.l)} {
		if got := finesEnded(l, b.now+7*oneDay); !slices.Equal(got, []ledger.FineID{open}) {
			t.Errorf("got fines %d, want %d", got, open)
		}
	}
}
