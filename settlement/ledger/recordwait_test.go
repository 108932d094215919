package ledger_test

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

// A host that waits as long as it may never has more than 0.1 % unreported, books each day's
// usage on that day, and is stopped in time when the money ends.
func TestU8_RecordsGrowApart(t *testing.T) {
	const usual, day, perMs = 2000, 86_400_000, 1000
	const money = 2 * day * perMs
	for name, tt := range map[string]struct {
		deposit, budget  int64
		sliceMs, longest uint32
	}{
		"balance":      {money, 0, 60_000, 49_500},
		"budget":       {10 * money, money, 60_000, 49_500},
		"long slices":  {money, 0, 600_000, 59_500},
		"short slices": {money, 0, 10_000, usual},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t, ledger.USD, ledger.Prices{Base: perMs * 3_600_000})
			b.must(&ledger.ReviseRules{})
			b.must(&ledger.Mint{Amount: 1_000_000 * joule, Ref: "r"})
			b.must(&ledger.SetPolicy{SliceMs: tt.sliceMs})
			b.must(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: tt.deposit, Ref: "paid"})
			id := b.open("a", func(o *ledger.OpenLease) { o.Budget = ledger.NUSD(tt.budget) })
			var ran uint64
			wait, longest := uint32(usual), uint32(0)
			for {
				b.now, ran = b.now+ledger.Time(wait), ran+uint64(wait)
				r := b.record(id, ledger.Totals{WallMs: ran}, false)
				res := b.l.Apply(b.now, &ledger.Envelope{Command: &ledger.UsageBatch{Host: 1, Records: []ledger.Record{r}}}).Records[0]
				b.l.TakeEntries()
				if res.Charged != ledger.NUSD(wait)*perMs {
					t.Fatalf("after %d ms: got %+v for %d ms", ran, res, wait)
				}
				if res.Stop != ledger.CloseNone {
					break
				}
				if b.l.RecordWaitMs(id, r.Seq+1) != 0 {
					t.Fatal("a server that lacks the record lets the host wait")
				}
				may := b.l.RecordWaitMs(id, r.Seq)
				if uint64(may)*1000 > ran || (b.now+ledger.Time(may))/day != b.now/day {
					t.Fatalf("after %d ms, at %d: may wait %d ms", ran, b.now, may)
				}
				wait = max(usual, may)
				longest = max(longest, wait)
			}
			if longest != tt.longest || wait != usual || ran < 2*day-uint64(tt.sliceMs) {
				t.Errorf("stopped after %d ms; the longest wait was %d ms, want %d; the last %d", ran, longest, tt.longest, wait)
			}
		})
	}
}

// A task that has idled could earn more in a minute than in all its life.
func TestU8_TheBoundIsOnPay(t *testing.T) {
	b := newBench(t, ledger.USD, ledger.Prices{CPU: 3_600_000_000})
	b.must(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e12, Ref: "paid"})
	id := b.open("a", func(o *ledger.OpenLease) { o.Resources.MilliCores = 1000 })
	b.now += 100_000_000
	b.usage(b.record(id, ledger.Totals{WallMs: 100_000_000, CPUMs: 5_000_000}, false))
	if got := b.l.RecordWaitMs(id, 1); got < 4000 || got > 5000 {
		t.Errorf("got %d ms, want nearly a thousandth of the CPU time", got)
	}
}

// Records may stay out of the ledger only for half of the lease's age, while the money is ample,
// and not past midnight.
func TestU9_ProvisionalRecordsNeedAmpleMoney(t *testing.T) {
	const day, perMs = 86_400_000, 1000
	for name, tt := range map[string]struct {
		fundedMs, ageMs, beforeMidnightMs int64
		want                              uint32
	}{
		"just started":   {day, 1000, day / 2, 0},
		"young":          {day, 10_000, day / 2, 4500},
		"older":          {day, 600_000, day / 2, 49_500},
		"little money":   {300_000, 10_000, day / 2, 0},
		"nearly the end": {day, 600_000, 1500, 1000},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t, ledger.USD, ledger.Prices{Base: perMs * 3_600_000})
			b.must(&ledger.ReviseRules{})
			b.must(&ledger.Mint{Amount: 1_000_000 * joule, Ref: "r"})
			b.must(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: tt.fundedMs * perMs, Ref: "paid"})
			b.now = (b.now/day+2)*day - ledger.Time(tt.beforeMidnightMs+tt.ageMs)
			id := b.open("a", func(*ledger.OpenLease) {})
			b.now += ledger.Time(tt.ageMs)
			record := b.record(id, ledger.Totals{WallMs: uint64(tt.ageMs)}, false)
			b.l.Apply(b.now, &ledger.Envelope{Command: &ledger.UsageBatch{Host: 1, Records: []ledger.Record{record}}})
			if got := b.l.ProvisionalMs(id, record.Seq); got != tt.want {
				t.Errorf("got %d ms, want %d", got, tt.want)
			}
		})
	}
}
