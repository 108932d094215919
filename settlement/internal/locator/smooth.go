package locator

import (
	"cmp"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

const (
	// missed is the sample of a round without a valid proof.
	missed = time.Minute
	// window is how many rounds in a row must be slower before a host counts as farther.
	window = 5
	// margin keeps a host that is close to a step from moving back and forth.
	margin = time.Millisecond
)

// samples are a host's last round trips to one gateway.
type samples []time.Duration

// addRound returns the samples of the round's gateways, with that round.
func addRound(before map[string]samples, round map[string]time.Duration) map[string]samples {
	after := map[string]samples{}
	for gateway, roundTrip := range round {
		all := append(before[gateway], roundTrip)
		after[gateway] = all[max(len(all)-window, 0):]
	}
	return after
}

// stepAbove rounds up to 5 ms, and beyond 50 ms to 10.
func stepAbove(roundTrip time.Duration) (ms uint32) {
	step := 5 * time.Millisecond
	if roundTrip > 50*time.Millisecond {
		step *= 2
	}
	return uint32((roundTrip + step - 1).Truncate(step).Milliseconds())
}

// smoothed returns what to publish in place of a value; 0 stands for none. Queues only add time, so the
// least sample counts.
func (s samples) smoothed(publishedMs uint32) uint32 {
	least := slices.Min(s)
	measuredMs := stepAbove(least + margin)
	isFarther := len(s) == window && least > time.Duration(publishedMs)*time.Millisecond
	switch {
	case least == missed && isFarther:
		return 0
	case least == missed:
		return publishedMs
	case publishedMs == 0, measuredMs < publishedMs, isFarther:
		return measuredMs
	}
	return publishedMs
}

// publish returns a host's round trips, by the gateways' names. It keeps those to gateways that aren't
// connected, so that a job near a lost gateway still finds hosts near its other tasks.
func publish(at *ledger.Location, connected map[string]samples) (all []ledger.RoundTrip) {
	for gateway, s := range connected {
		publishedMs, _ := at.RoundTripMs(gateway)
		if ms := s.smoothed(publishedMs); ms > 0 {
			all = append(all, ledger.RoundTrip{Gateway: gateway, Ms: ms})
		}
	}
	for _, r := range at.RoundTrips {
		if connected[r.Gateway] == nil && len(all) < ledger.RoundTripsMax {
			all = append(all, r)
		}
	}
	slices.SortFunc(all, func(a, b ledger.RoundTrip) int { return cmp.Compare(a.Gateway, b.Gateway) })
	return all
}
