package locator

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/geo"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

const ms = time.Millisecond

// rig is a ledger with one host, and a gateway in New York.
type rig struct {
	*testing.T
	ledger    *ledger.Ledger
	host      ledger.Host
	key       ed25519.PrivateKey // the gateway's
	connected bool
	locator   *Locator
	commands  int
}

func (r *rig) ReadHere(fn func(*ledger.Ledger)) error {
	fn(r.ledger)
	return nil
}

func (r *rig) Submit(_ context.Context, env ledger.Envelope) (ledger.Result, error) {
	r.commands++
	return r.ledger.Apply(ledger.Time(time.Now().UnixMilli()), &env), nil
}

func (r *rig) must(cmd ledger.Command) {
	if res, _ := r.Submit(r.Context(), ledger.Envelope{Key: rand.Text(), Command: cmd}); res.Err() != nil {
		r.Fatal(res.Err())
	}
}

func withRig(t *testing.T, test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{T: t, ledger: ledger.New(), key: ed25519.NewKeyFromSeed(make([]byte, 32)), connected: true}
		r.must(&ledger.CreateSupplier{Name: "lab"})
		r.must(&ledger.EnrollHost{Name: "h", Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{1}})
		r.host, _ = r.ledger.Host("h")
		r.locator = New(r, func() []Gateway {
			if !r.connected {
				return []Gateway{{Gateway: &joulev1.Gateway{Name: "other", PublicKey: make([]byte, 32)}}}
			}
			return []Gateway{{&joulev1.Gateway{Name: "ny", PublicKey: r.key.Public().(ed25519.PublicKey)}, &geo.Point{Latitude: 40.7, Longitude: -74}}}
		})
		test(r)
	})
}

func (r *rig) step(request *joulev1.LocateRequest) *joulev1.LocateResponse {
	out, err := r.locator.Step(r.Context(), &r.host, request)
	if err != nil {
		r.Fatal(err)
	}
	return out
}

// round reports a round trip as the gateway signs it, after the host's changes. It returns what is published then.
func (r *rig) round(roundTrip time.Duration, changes ...func(*joulev1.RoundTripProof)) uint32 {
	time.Sleep(restMin)
	nonce := r.step(&joulev1.LocateRequest{}).Nonce
	statement := fmt.Appendf(nil, "joule round trip v1\x00%x\x00%x\x00%d", r.host.PublicKey, nonce, roundTrip.Microseconds())
	proof := &joulev1.RoundTripProof{GatewayKey: r.key.Public().(ed25519.PublicKey), RoundTripUs: roundTrip.Microseconds(), Signature: ed25519.Sign(r.key, statement)}
	for _, change := range changes {
		change(proof)
	}
	r.step(&joulev1.LocateRequest{Nonce: nonce, Proofs: []*joulev1.RoundTripProof{proof}})
	at := r.ledger.Location(r.host.ID)
	published, _ := at.RoundTripMs("ny")
	return published
}

func TestH5_AHostCantLookNearer(t *testing.T) {
	withRig(t, func(r *rig) {
		if got := r.round(80*ms, func(p *joulev1.RoundTripProof) { p.RoundTripUs = 2000 }); got != 0 {
			r.Errorf("a changed proof published %d ms", got)
		}
		var old *joulev1.RoundTripProof
		if got := r.round(12*ms, func(p *joulev1.RoundTripProof) { old = p }); got != 15 {
			r.Errorf("12 ms are published as %d", got)
		}
		if early := r.step(&joulev1.LocateRequest{}); len(early.Nonce) > 0 {
			r.Error("the host may begin rounds as fast as it likes")
		}
		// It moves away, and shows its old proof.
		var got uint32
		for range window {
			got = r.round(150*ms, func(p *joulev1.RoundTripProof) { p.RoundTripUs, p.Signature = old.RoundTripUs, old.Signature })
		}
		if got != 0 {
			r.Errorf("an old proof keeps %d ms published", got)
		}
		r.round(12 * ms)
		time.Sleep(24 * time.Hour)
		if got := r.round(150 * ms); got != 160 {
			r.Errorf("a host that skips rounds keeps %d ms published", got)
		}
	})
}

func TestH5_JitterChangesNothing(t *testing.T) {
	withRig(t, func(r *rig) {
		random := mathrand.New(mathrand.NewPCG(1, 1))
		r.round(28 * ms)
		before := r.commands
		for i := range 600 {
			roundTrip := 28*ms + time.Duration(random.IntN(2000))*time.Microsecond
			if i%window != 0 {
				roundTrip += time.Duration(random.IntN(200)) * ms
			}
			if got := r.round(roundTrip); got != 30 {
				r.Fatalf("round %d published %d ms", i, got)
			}
		}
		if r.commands != before {
			r.Errorf("ten hours of jitter made %d commands", r.commands-before)
		}
		var got uint32
		for range window {
			got = r.round(72 * ms)
		}
		if got != 80 {
			r.Errorf("a host that stays at 72 ms has %d", got)
		}

		r.connected = false
		for range 3 * 24 * 60 {
			got = r.round(0)
		}
		r.must(&ledger.SetCountry{Host: "h"}) // the ledger's time moves
		if at := r.ledger.Location(r.host.ID); got != 80 || len(at.RoundTrips) != 1 {
			r.Errorf("three days after the gateway was lost, the host has %+v", at)
		}
	})
}

func TestH6_AShortRoundTripRefutesACountry(t *testing.T) {
	withRig(t, func(r *rig) {
		refuted := func(country string, roundTrip time.Duration) bool {
			r.must(&ledger.SetCountry{Host: "h", Country: country})
			r.round(roundTrip)
			at := r.ledger.Location(r.host.ID)
			return at.WhyNotIn(country) != ""
		}
		if refuted("DE", 75*ms) || refuted("US", ms) || refuted("CA", ms) || !refuted("DE", 20*ms) {
			r.Errorf("got %+v", r.ledger.Location(r.host.ID))
		}
		r.round(20 * ms)
		if record, _ := r.ledger.HostRecord(r.host.ID); record.Faults != 0 { // the gateway's coordinates may be wrong
			r.Errorf("want no fault, got %+v", record)
		}
	})
}
