package hostd

import (
	"crypto/ed25519"
	"encoding/hex"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/hostcall"
	"github.com/joulecloud/joule/driver/machine"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/tunnel"
)

const (
	// serverPoll is how often a host without a session looks for one.
	serverPoll = 250 * time.Millisecond
	// The bounds of the time between two rounds.
	locateRestMin, locateRestMax = 10 * time.Second, time.Hour
)

// proveDistances lets the gateways measure this host's round trips, and shows the results to a server (rule H5).
func (d *daemon) proveDistances(key ed25519.PrivateKey) {
	caller := &hostcall.Caller{}
	for wait := serverPoll; machine.Sleep(d.ctx, wait); {
		server := d.firstConnectedServer()
		if server == "" {
			wait = serverPoll
			continue
		}
		if !slices.Contains(caller.Servers, server) {
			caller = &hostcall.Caller{Host: d.cfg.Host, Key: key, CAFile: d.cfg.CAFile, Servers: []string{server}}
		}
		rest, err := d.locate(caller)
		if err != nil {
			d.log.Debug("the host's distance from the gateways was not measured", "error", err) // servers of release 0.4 don't ask
			rest = time.Minute
		}
		wait = min(max(rest, locateRestMin), locateRestMax)
	}
}

// locate does one round, and returns the time until the next.
func (d *daemon) locate(caller *hostcall.Caller) (rest time.Duration, _ error) {
	round, err := hostcall.Call(d.ctx, caller, hostcall.API.Locate, &joulev1.LocateRequest{Auth: caller.Auth("Locate", "")})
	if err != nil {
		return 0, err
	}
	rest = time.Duration(round.AgainMs) * time.Millisecond
	if len(round.Nonce) != len(tunnel.Nonce{}) {
		return rest, nil
	}
	report := &joulev1.LocateRequest{Auth: caller.Auth("Locate", hex.EncodeToString(round.Nonce)), Nonce: round.Nonce}
	var mu sync.Mutex
	var echoes sync.WaitGroup
	for _, g := range round.Gateways {
		echoes.Go(func() {
			proof, err := tunnel.Echo(d.ctx, g.Address, g.PublicKey, caller.Key, tunnel.Nonce(round.Nonce))
			if err != nil {
				d.log.Debug("a gateway didn't measure this host", "gateway", g.Name, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			report.Proofs = append(report.Proofs, &joulev1.RoundTripProof{GatewayKey: g.PublicKey, RoundTripUs: proof.RoundTrip.Microseconds(), Signature: proof.Signature})
		})
	}
	echoes.Wait()
	_, err = hostcall.Call(d.ctx, caller, hostcall.API.Locate, report)
	return rest, err
}
