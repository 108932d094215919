package audit

import (
	"fmt"
	"hash"
	"hash/fnv"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

// forgetting goes on two months later, and recalls a lease that is forgotten by then.
func (w *world) forgetting(extra ledger.NUSD) *world {
	v, _ := w.l.Lease(1)
	w.do(&ledger.Tick{}, &ledger.Forget{}, &ledger.Forget{}).must(60 * 24 * 60 * minute)
	return w.do(&ledger.RecallLease{Lease: 1, Customer: v.Customer, Host: v.Host, Charged: v.ChargedNUSD + extra, Paid: v.PaidNJ, Fee: v.FeeNJ}).must(10)
}

func TestM17_AFalseRecallIsFound(t *testing.T) {
	for _, extra := range []ledger.NUSD{0, 1} {
		w := script().do(&ledger.SecondRevision{}).must(10).forgetting(extra)
		w.do(&ledger.Correct{Lease: 1, Entry: w.charge(1), Operator: "ann", Why: "found late", Legs: []ledger.CorrectionLeg{
			{From: ledger.PartyTreasury, To: ledger.PartyCustomer, Currency: ledger.USD, Amount: 1}}}).must(10)
		r := mustRun(t, write(t, w.blocks))
		if found := strings.Contains(fmt.Sprint(r.Findings), "is recalled as"); found != (extra != 0) || r.OK() == found {
			t.Errorf("%d nUSD too much: got findings %v", extra, r.Findings)
		}
	}
}

// A fork decides every kind of command as its ledger does, and writes to nothing that the ledger can reach.
func TestAForkLeavesItsLedgerAlone(t *testing.T) {
	t.Parallel()
	l := ledger.New()
	for _, b := range fullScript().blocks {
		before, fork := fingerprint(l), l.Fork()
		forgets := slices.ContainsFunc(b.Envelopes, func(e ledger.Envelope) bool { return e.Command.Kind() == ledger.KindForget })
		for i := range b.Envelopes {
			if got := fork.Apply(b.Time, &b.Envelopes[i]); !forgets && !sameResult(&got, &b.Results[i]) {
				t.Fatalf("block %d: got %+v, want %+v", b.Seq, got, b.Results[i])
			}
		}
		if fingerprint(l) != before {
			t.Fatalf("block %d has changed the ledger through its fork", b.Seq)
		}
		for i := range b.Envelopes {
			l.Apply(b.Time, &b.Envelopes[i])
		}
		l.TakeEntries()
	}
}

// fingerprint sums up all memory that a ledger can reach, indexes included.
func fingerprint(l *ledger.Ledger) uint64 { return fingerprintOf(reflect.ValueOf(l), fnv.New64a()) }

func fingerprintOf(v reflect.Value, h hash.Hash64) (sum uint64) {
	const prime = 1_099_511_628_211
	switch kind := v.Kind(); {
	case v.IsZero():
	case kind == reflect.Pointer, kind == reflect.Interface:
		return fingerprintOf(v.Elem(), h)
	case kind == reflect.Struct:
		for i := range v.NumField() {
			sum = sum*prime + fingerprintOf(v.Field(i), h)
		}
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		h.Reset()
		_, _ = h.Write(v.Bytes())
		return h.Sum64()
	case kind == reflect.Slice, kind == reflect.Array:
		for i := range v.Len() {
			sum = sum*prime + fingerprintOf(v.Index(i), h) + 1
		}
	case kind == reflect.Map:
		for key, value := range v.Seq2() {
			sum += (fingerprintOf(key, h) + 1) * (fingerprintOf(value, h)*prime + 1)
		}
	case v.CanInt():
		return uint64(v.Int())
	case v.CanUint():
		return v.Uint()
	default:
		return fingerprintOf(reflect.ValueOf([]byte(v.String())), h)
	}
	return sum
}
