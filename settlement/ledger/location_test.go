package ledger_test

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func TestH5_RoundTripsExpire(t *testing.T) {
	b := staked(t)
	b.must(&ledger.RecordRoundTrips{Host: "dc-1", RoundTrips: []ledger.RoundTrip{{Gateway: "g1", Ms: 15}}})
	b.refused(&ledger.RecordRoundTrips{Host: "dc-1", RoundTrips: []ledger.RoundTrip{{Gateway: "g1"}}}, ledger.CodeInvalid)
	at := throughSnapshot(t, b.l).Location(1)
	if ms, _ := at.RoundTripMs("g1"); ms != 15 {
		t.Errorf("got %+v", at)
	}
	b.now += 3 * day
	b.must(&ledger.SetCountry{Host: "dc-1", Country: "DE"})
	if at := b.l.Location(1); len(at.RoundTrips) > 0 {
		t.Errorf("after three days without a measurement: got %+v", at)
	}
}

func TestH6_ASupplierCantShakeOffItsDeclaration(t *testing.T) {
	b := staked(t)
	b.refused(&ledger.SetCountry{Host: "dc-1", Country: "de"}, ledger.CodeInvalid)
	b.must(&ledger.SetCountry{Host: "dc-1", Country: "DE"})
	b.must(&ledger.RecordRoundTrips{Host: "dc-1", Refutes: ledger.Refutation{Country: "DE", Why: "too near"}})
	b.must(&ledger.RecordRoundTrips{Host: "dc-1", RoundTrips: []ledger.RoundTrip{{Gateway: "g1", Ms: 500}}}) // it answers slowly now
	b.must(&ledger.SetCountry{Host: "dc-1", Country: "US"})
	b.refused(&ledger.SetCountry{Host: "dc-1", Country: "DE"}, ledger.CodeForbidden)
	b.must(&ledger.SetCountry{Host: "dc-1", Country: "DE", Overrule: true})

	b.open("a1")
	b.refused(&ledger.SetCountry{Host: "dc-1", Country: "US"}, ledger.CodeForbidden)
	b.refused(&ledger.SetCountry{Host: "dc-1"}, ledger.CodeForbidden)
}
