// Package locator checks the round trips that gateways have measured, smooths them, and records them
// in the ledger (rule H5). It also refutes countries that are too far for them (rule H6).
package locator

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/internal/geo"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/tunnel"
)

const (
	// A host is measured every minute, or less often where a server has more than 1,000 hosts to measure.
	restMin, restPerHost = time.Minute, 60 * time.Millisecond
	// confirmEvery is how often unchanged round trips are recorded again, since the ledger lets them expire.
	confirmEvery = 12 * time.Hour
)

// Node is the replicated ledger.
type Node interface {
	ReadHere(fn func(*ledger.Ledger)) error
	Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error)
}

// Gateway is a connected gateway that measures hosts.
type Gateway struct {
	*joulev1.Gateway
	At *geo.Point // nil: not known
}

// Locator is safe for concurrent use. Both calls of a round must come to one server.
type Locator struct {
	node     Node
	gateways func() []Gateway

	mu    sync.Mutex
	hosts map[ledger.HostID]*hostState
}

type hostState struct {
	sync.Mutex
	nonce   tunnel.Nonce
	began   time.Time          // of the last round
	asked   []Gateway          // in the round that is under way; nil: none is
	samples map[string]samples // by gateway
}

// New returns a locator.
func New(n Node, gateways func() []Gateway) *Locator {
	return &Locator{node: n, gateways: gateways, hosts: map[ledger.HostID]*hostState{}}
}

func (l *Locator) stateOf(id ledger.HostID) (_ *hostState, rest time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hosts[id] == nil {
		l.hosts[id] = &hostState{}
	}
	return l.hosts[id], max(restMin, time.Duration(len(l.hosts))*restPerHost)
}

// Step begins or ends a round of an authenticated host.
func (l *Locator) Step(ctx context.Context, host *ledger.Host, r *joulev1.LocateRequest) (*joulev1.LocateResponse, error) {
	state, rest := l.stateOf(host.ID)
	out := &joulev1.LocateResponse{AgainMs: rest.Milliseconds()}
	state.Lock()
	defer state.Unlock()
	if len(r.Nonce) > 0 {
		return out, l.finish(ctx, state, host, r)
	}
	if time.Since(state.began) < rest/2 { // a host can't fill the log by changing its distance
		return out, nil
	}
	state.asked = l.gateways()
	if len(state.asked) == 0 {
		return out, nil
	}
	state.began = time.Now()
	rand.Read(state.nonce[:])
	out.Nonce = slices.Clone(state.nonce[:])
	for _, g := range state.asked {
		out.Gateways = append(out.Gateways, g.Gateway)
	}
	return out, nil
}

// finish takes a round's proofs, and records what has changed.
func (l *Locator) finish(ctx context.Context, state *hostState, host *ledger.Host, r *joulev1.LocateRequest) error {
	if len(state.asked) == 0 || !bytes.Equal(r.Nonce, state.nonce[:]) {
		return nil // this server has restarted, or the host repeats a report
	}
	asked := state.asked
	state.asked = nil
	var at ledger.Location
	if err := l.node.ReadHere(func(l *ledger.Ledger) { at = l.Location(host.ID) }); err != nil {
		return err
	}
	record := &ledger.RecordRoundTrips{Host: host.Name}
	round := map[string]time.Duration{}
	for _, g := range asked {
		roundTrip := proved(r.Proofs, g, host, state.nonce)
		round[g.Name] = max(round[g.Name], roundTrip) // two gateways may have one name
		if why := refutation(&at, g, roundTrip); why != "" {
			record.Refutes = ledger.Refutation{Country: at.Country, Why: why}
		}
	}
	age, before := time.Since(time.UnixMilli(int64(at.MeasuredAt))), at
	if age > confirmEvery+time.Hour { // the host has skipped rounds, so its past says nothing
		state.samples = nil
		before.RoundTrips = slices.DeleteFunc(slices.Clone(at.RoundTrips), func(r ledger.RoundTrip) bool {
			_, wasAsked := round[r.Gateway]
			return wasAsked
		})
	}
	state.samples = addRound(state.samples, round)
	record.RoundTrips = publish(&before, state.samples)

	refutes := record.Refutes.Why != ""
	isOld := len(at.RoundTrips) > 0 && age > confirmEvery
	if !refutes && !isOld && slices.Equal(record.RoundTrips, at.RoundTrips) {
		return nil
	}
	res, err := l.node.Submit(ctx, ledger.Envelope{Key: rand.Text(), Command: record})
	if err != nil {
		return err
	}
	return res.Err()
}

// proved returns the round trip that a gateway has signed for the host, or missed.
func proved(proofs []*joulev1.RoundTripProof, g Gateway, host *ledger.Host, nonce tunnel.Nonce) time.Duration {
	i := slices.IndexFunc(proofs, func(p *joulev1.RoundTripProof) bool { return bytes.Equal(p.GetGatewayKey(), g.PublicKey) })
	if i < 0 {
		return missed
	}
	proof := tunnel.Proof{RoundTrip: time.Duration(proofs[i].RoundTripUs) * time.Microsecond, Signature: proofs[i].Signature}
	if proof.RoundTrip < 0 || !proof.Verify(g.PublicKey, host.PublicKey[:], nonce) {
		return missed
	}
	return min(proof.RoundTrip, missed)
}

// refutation returns why a round trip newly rules the host's declared country out, or "".
func refutation(at *ledger.Location, g Gateway, roundTrip time.Duration) string {
	if g.At == nil || at.WhyNotIn(at.Country) != "" {
		return ""
	}
	least := geo.LeastRoundTrip(*g.At, at.Country)
	if roundTrip >= least {
		return ""
	}
	const precision = 100 * time.Microsecond
	return fmt.Sprintf("it answered gateway %s in %s, and light needs %s from there", g.Name, roundTrip.Round(precision), least.Round(precision))
}
