package workload

import (
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// BenchmarkDollarPayouts gives the same usage to two ledgers in turn. One keeps suppliers' claims (rule M19).
func BenchmarkDollarPayouts(b *testing.B) {
	spec := Sized(200_000)
	off, on := ledger.New(), ledger.New()
	for env := range spec.Setup() {
		for _, l := range []*ledger.Ledger{off, on} {
			l.Apply(1, &env)
			l.TakeEntries()
		}
	}
	off.Apply(1, &ledger.Envelope{Key: "off", Command: &ledger.SetDollarPayouts{}})
	feeds := spec.Feeds(func(r *ledger.Record) ledger.Hash { return ledger.Hash{byte(r.Seq)} })
	records := make([]ledger.Record, 1024)
	spent := map[*ledger.Ledger]time.Duration{}
	first, second, batches := off, on, 0
	for b.Loop() {
		feed := feeds[batches%len(feeds)]
		feed.Fill(records)
		env := &ledger.Envelope{Command: &ledger.UsageBatch{Host: feed.Host(), Records: records}}
		for _, l := range []*ledger.Ledger{first, second} {
			began := time.Now()
			l.Apply(ledger.Time(1+feed.Round()*spec.StepMs), env)
			l.TakeEntries()
			spent[l] += time.Since(began)
		}
		first, second = second, first
		batches++
	}
	if on.ClaimedDollars() == 0 || off.ClaimedDollars() != 0 {
		b.Fatalf("the claims are %d and %d nUSD, want only the first above 0", on.ClaimedDollars(), off.ClaimedDollars())
	}
	b.ReportMetric(float64(spent[on]-spent[off])/float64(batches*len(records)), "more-ns/record")
	b.ReportMetric(float64(spent[on])/float64(spent[off]), "on/off")
}
