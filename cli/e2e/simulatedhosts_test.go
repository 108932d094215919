package e2e

import (
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/driver/standby"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

// A simulated host has room for placesPerHost tasks of this size. It is enrolled, has a session with the
// servers and a node in Nomad, but starts nothing: its allocations stay pending.
const (
	placesPerHost = 4
	placeMHz      = 1000
	placeMiB      = 1024
)

// addSimulatedHost adds a host with a supplier of its own.
func (f *fixture) addSimulatedHost(t *testing.T, name string, nusdPerHour int64) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	succeed(t, err)
	_, err = f.cluster.API.CreateSupplier(t.Context(), &joulev1.CreateSupplierRequest{Key: rand.Text(), Name: name})
	succeed(t, err)
	_, err = f.cluster.API.EnrollHost(t.Context(), &joulev1.EnrollHostRequest{Key: rand.Text(), Name: name, Supplier: name, Class: "crowd", PublicKey: public})
	succeed(t, err)
	f.setBasePrice(t, name, nusdPerHour)

	sessions, err := newSessions(sessionConfig(name, private, f.cluster.SettlementURL(), f.cluster.CAFile()), idleHost{})
	succeed(t, err)
	var running sync.WaitGroup
	running.Go(func() { sessions.Run(t.Context()) })
	t.Cleanup(running.Wait)
	f.registerNode(t, name, nodeID(public))
}

func nodeID(key ed25519.PublicKey) string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", key[:4], key[4:6], key[6:8], key[8:10], key[10:16])
}

func sessionConfig(name string, key ed25519.PrivateKey, server, caFile string) session.Config {
	cfg := session.Default()
	cfg.Host, cfg.Class, cfg.Version, cfg.Key = name, "crowd", "0.1.0", key
	cfg.Servers, cfg.CAFile = []string{server}, caFile
	_, _ = rand.Read(cfg.BootID[:]) // it never fails
	cfg.Incarnation = cfg.BootID
	return cfg
}

func newSessions(cfg session.Config, host session.Host) (*session.Sessions, error) {
	return session.New(cfg, host, slog.New(slog.DiscardHandler))
}

func (f *fixture) setBasePrice(t *testing.T, host string, nusdPerHour int64) {
	t.Helper()
	_, err := f.cluster.API.SetOffer(t.Context(), &joulev1.SetOfferRequest{Key: rand.Text(), Host: host, Prices: &joulev1.Prices{BaseNusdPerHour: nusdPerHour}})
	succeed(t, err)
}

// simulatedNode is what a host's Nomad client registers.
func simulatedNode(name, id string) map[string]any {
	type object = map[string]any
	attributes := object{"driver.joule": "1", "driver.joule.host": name, "driver.joule.supplier": name, "driver.joule.class": "crowd",
		"driver.joule.apps": "1", "driver.joule.batch_init": "1", "driver.joule.host_root": "true", "kernel.name": "linux", "nomad.version": "1.6.2",
		"cpu.numcores": fmt.Sprint(placesPerHost), "cpu.totalcompute": fmt.Sprint(placesPerHost * placeMHz)}
	cores := make([]int, placesPerHost)
	for i := range cores {
		cores[i] = i
	}
	return object{"ID": id, "SecretID": id, "Name": name, "Datacenter": "dc1", "Status": "ready", "Attributes": attributes,
		"Drivers": object{"joule": object{"Detected": true, "Healthy": true, "Attributes": attributes}},
		"NodeResources": object{
			"Cpu":    object{"CpuShares": placesPerHost * placeMHz, "TotalCpuCores": len(cores), "ReservableCpuCores": cores},
			"Memory": object{"MemoryMB": placesPerHost * placeMiB}, "Disk": object{"DiskMB": 100_000},
			"Networks": []any{object{"Mode": "host", "Device": "lo", "IP": "127.0.0.1", "CIDR": "127.0.0.1/32"}}}}
}

// registerNode calls Nomad's RPC as a client does.
func (f *fixture) registerNode(t *testing.T, name, id string) {
	t.Helper()
	server, err := f.cluster.NomadAPI.Status().Leader()
	succeed(t, err)
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", server)
	succeed(t, err)
	defer func() { _ = conn.Close() }()
	succeed(t, newNomadStream(conn).call("Node.Register", map[string]any{"Node": simulatedNode(name, id)}, &struct{}{}))
}

// idleHost implements session.Host.
type idleHost struct{}

func (idleHost) Leases() []wire.LeaseID                { return nil }
func (idleHost) Callers() []uint64                     { return nil }
func (idleHost) Pending(int) ([]wire.Record, error)    { return nil, nil }
func (idleHost) Settled([]session.Outcome) error       { return nil }
func (idleHost) Stop(wire.LeaseID, joulev1.StopReason) {}
func (idleHost) CheckpointEvery(time.Duration)         {}
func (idleHost) Standing(session.Standing)             {}
func (idleHost) Gateways(string, []hostapi.Gateway)    {}
func (idleHost) Acknowledged(standby.Ack)              {}
func (idleHost) ApplyPlaces([]standby.Place)           {}
func (idleHost) Ended(uint64)                          {}

func (idleHost) Beat(uint64, uint64, int64) ([]standby.Member, time.Duration) { return nil, 0 }
