package e2e

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/joulecloud/joule/settlement/wire"
)

// simulatorVariable makes the test binary run a hostSimulator. Its value is a simulatorConfig as JSON.
const simulatorVariable = "JOULE_E2E_SIMULATE_HOSTS"

// simulatorConfig names enrolled hosts, and says how they reach the servers.
type simulatorConfig struct {
	First, Count  int // see regionHost
	SessionServer string
	LinkServers   []string // each host takes one
	CAFile        string
	Heartbeat     time.Duration
}

// hostEvent is one line of a simulator's output. It has one field set.
type hostEvent struct {
	Joined  bool   `json:",omitempty"`
	Started string `json:",omitempty"` // a job
	Settled bool   `json:",omitempty"` // a record
	Failure string `json:",omitempty"`
}

// regionHost returns the name and the key of the host with this number.
func regionHost(number int) (string, ed25519.PrivateKey) {
	name := fmt.Sprintf("host-%05d", number)
	seed := sha256.Sum256([]byte(name))
	return name, ed25519.NewKeyFromSeed(seed[:])
}

// hostSimulator runs working hosts. It is a process of its own, since one process may open too few
// files for a large region.
type hostSimulator struct {
	simulatorConfig
	mu     sync.Mutex
	events *json.Encoder
}

// simulateHosts returns when standard input ends.
func simulateHosts(config string) error {
	s := &hostSimulator{events: json.NewEncoder(os.Stdout)}
	if err := json.Unmarshal([]byte(config), &s.simulatorConfig); err != nil {
		return err
	}
	s.spawn(context.Background(), s.joinAll)
	_, err := io.Copy(io.Discard, os.Stdin)
	return err
}

func (s *hostSimulator) emit(event hostEvent) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = s.events.Encode(event) // it fails only once the test has ended
}

// spawn runs a part of a host, and reports its failure.
func (s *hostSimulator) spawn(ctx context.Context, part func(context.Context) error) {
	go func() {
		if err := part(ctx); err != nil {
			s.emit(hostEvent{Failure: err.Error()})
		}
	}()
}

func (s *hostSimulator) joinAll(ctx context.Context) error {
	var group errgroup.Group
	group.SetLimit(8)
	for i := range s.Count {
		group.Go(func() error { return s.join(ctx, s.First+i) })
	}
	return group.Wait()
}

// join gives a host a session and a link to Nomad.
func (s *hostSimulator) join(ctx context.Context, number int) (err error) {
	name, key := regionHost(number)
	// A host has a stream for its blocking query, one for heartbeats, and one for each task.
	h := &workingHost{simulator: s, name: name, node: nodeID(publicKey(key)), idle: make(chan *nomadStream, 64), leases: map[wire.LeaseID]bool{}}
	cfg := sessionConfig(name, key, s.SessionServer, s.CAFile)
	cfg.IdleHeartbeatMin = s.Heartbeat
	h.sessions, err = newSessions(cfg, h)
	if err != nil {
		return err
	}
	go h.sessions.Run(ctx)
	for !h.sessions.Status()[0].Connected { // otherwise handshakes pile up, and time out
		time.Sleep(10 * time.Millisecond)
	}
	if err := h.join(ctx, s.LinkServers[number%len(s.LinkServers)]); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	s.spawn(ctx, h.sendHeartbeats)
	s.spawn(ctx, h.takeAllocations)
	s.emit(hostEvent{Joined: true})
	return nil
}

func publicKey(key ed25519.PrivateKey) ed25519.PublicKey {
	return ed25519.PublicKey(key[ed25519.SeedSize:])
}
