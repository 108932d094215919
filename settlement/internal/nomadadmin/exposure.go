package nomadadmin

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/hostneeds"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Watcher finds the faults in the setup of any Nomad, from what that Nomad reports about itself.
type Watcher struct {
	Server string // this server's name
	API    *api.Client
	// Unmanaged reports that the server's token is known to be no management token. It is nil for a server
	// that only its own machine can reach, which has no strangers for customers.
	Unmanaged func(context.Context) bool

	mu     sync.Mutex
	alerts []*joulev1.Alert
}

// watchInterval is the time between two looks at Nomad.
const watchInterval = 15 * time.Second

// Run keeps the alerts current until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	for {
		alerts := w.look(ctx)
		w.mu.Lock()
		w.alerts = alerts
		w.mu.Unlock()
		select {
		case <-ctx.Done():
			return
		case <-time.After(watchInterval):
		}
	}
}

// Alerts returns what Run found last. It asks nobody.
func (w *Watcher) Alerts() []*joulev1.Alert {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.alerts
}

func (w *Watcher) look(ctx context.Context) (alerts []*joulev1.Alert) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	warn := func(code, text, advice string) {
		alerts = append(alerts, &joulev1.Alert{Code: code, Severity: joulev1.Severity_SEVERITY_WARNING, Target: &joulev1.Target{Kind: "servers"}, Text: text, Advice: advice})
	}
	if w.Unmanaged != nil && w.Unmanaged(ctx) {
		warn("nomad_unmanaged", w.Server+" has no management token for Nomad, so customers need Nomad tokens, and their jobs aren't checked.",
			"Put a management token into its `nomad_token_file`; nothing has to restart. See docs/guides/operator/nomad.md.")
	}
	var self agent
	if _, err := w.API.Raw().Query("/v1/agent/self", &self, query(ctx)); err != nil {
		return alerts // other alerts report a Nomad that is down or refuses the token
	}
	if faults := self.exposure(); len(faults) > 0 {
		warn("nomad_exposed", fmt.Sprintf("Strangers may be able to reach the Nomad of %s: %s.", w.Server, strings.Join(faults, "; ")),
			"Turn on ACLs, mutual TLS and gossip encryption, and bind the HTTP API to loopback. See docs/guides/operator/nomad.md.")
	}
	if timers := self.shortTimers(); len(timers) > 0 {
		warn("nomad_heartbeat_grace", fmt.Sprintf("The Nomad of %s would replace hosts' tasks during an outage of the settlement servers: %s.", w.Server, strings.Join(timers, "; ")),
			"Set `heartbeat_grace` and `failover_heartbeat_ttl` to \"87600h\" on Nomad's servers, or to at least \"1h\" if they have other nodes too. See docs/guides/operator/nomad.md.")
	}
	if self.Config.Server.Enabled && self.Config.Server.ClientIntroduction.Enforcement == "strict" {
		warn(hostneeds.StrictIntroduction, "The Nomad of "+w.Server+" refuses new and returning hosts: its client_introduction is strict, and hosts have no introduction token.",
			"Set `client_introduction { enforcement = \"warn\" }` on Nomad's servers, and close their RPC port instead. See docs/guides/operator/nomad.md.")
	}
	return alerts
}

// outageMin is the shortest outage of all settlement servers that tasks should outlast.
const outageMin = time.Hour

// shortTimers lists the settings by which Nomad gives nodes up too soon. Their heartbeats pass through the settlement servers.
func (a *agent) shortTimers() (timers []string) {
	server := a.Config.Server
	if !server.Enabled { // a client doesn't know its servers' settings
		return nil
	}
	// An agent reports 0 for a setting that has Nomad's default.
	if grace := cmp.Or(server.HeartbeatGrace, 10*time.Second); grace < outageMin {
		timers = append(timers, "its heartbeat_grace is "+grace.String())
	}
	if ttl := cmp.Or(server.FailoverHeartbeatTTL, 5*time.Minute); ttl < outageMin {
		timers = append(timers, "its failover_heartbeat_ttl is "+ttl.String())
	}
	return timers
}

// agent is the part of /v1/agent/self that says who can reach a Nomad agent, and how it treats nodes.
type agent struct {
	Config struct {
		Addresses struct{ HTTP, RPC, Serf string }
		ACL       struct{ Enabled bool }
		Server    struct {
			Enabled                              bool
			HeartbeatGrace, FailoverHeartbeatTTL time.Duration
			ClientIntroduction                   struct{ Enforcement string } // from Nomad 1.11 on
		}
		TLSConfig struct{ EnableHTTP, VerifyHTTPSClient, EnableRPC, RPCUpgradeMode bool }
	}
	Stats struct {
		Serf struct{ Encrypted string }
	}
}

// exposure lists the ways in for somebody on another machine. It can't know of firewalls.
func (a *agent) exposure() (faults []string) {
	c, tls := a.Config, a.Config.TLSConfig
	openHTTP := beyondLoopback(c.Addresses.HTTP)
	openRPC := c.Server.Enabled && beyondLoopback(c.Addresses.RPC)
	if !c.ACL.Enabled && (openHTTP || openRPC) {
		faults = append(faults, "its ACLs are off")
	}
	if openHTTP && (!tls.EnableHTTP || !tls.VerifyHTTPSClient) {
		faults = append(faults, "its HTTP API listens on "+c.Addresses.HTTP+" without mutual TLS")
	}
	if openRPC && (!tls.EnableRPC || tls.RPCUpgradeMode) {
		faults = append(faults, "its RPC listens on "+c.Addresses.RPC+" without mutual TLS")
	}
	if c.Server.Enabled && beyondLoopback(c.Addresses.Serf) && a.Stats.Serf.Encrypted == "false" {
		faults = append(faults, "its gossip listens on "+c.Addresses.Serf+" without encryption")
	}
	return faults
}

// beyondLoopback reports whether other machines can reach one of the addresses, which spaces separate.
func beyondLoopback(addresses string) bool {
	for text := range strings.FieldsSeq(addresses) {
		addr, _ := netip.ParseAddr(text) // a host name isn't loopback
		if !addr.IsLoopback() && text != "localhost" {
			return true
		}
	}
	return false
}
