package cluster

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"encoding/json"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/frames"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/tlsca"
	"github.com/joulecloud/joule/tools/bench/workload"
)

// beaterConfig is a process that has every host's session to one server.
type beaterConfig struct {
	Addr, CA string
	Layout   Layout
}

// beater simulates hosts that only send heartbeats. They give a try up and try again after hostd's times.
type beater struct {
	beaterConfig
	tls *tls.Config
	// tries bounds the handshakes of hosts without pools, unless there is only one server. Real hosts have
	// processors of their own. Here, 30,000 tries at once leave none the time to finish.
	tries chan struct{}

	powerCut                       atomic.Bool // of the holders
	fullPace                       atomic.Bool // see interval
	acknowledged, promoted, broken atomic.Int64
	poolHostsBack                  atomic.Int64

	mu sync.Mutex
	ms []float64 // from when each heartbeat was due until its answer; nil: not measured
}

// hostCounts are hosts whose session works, standbys whose new epoch is renewed, sessions that broke,
// and sessions of hosts with pools that have replaced a broken one.
type hostCounts struct{ Acknowledged, Promoted, Broken, PoolHostsBack int }

type sessionStream interface {
	Send(*joulev1.SessionUp) error
	Receive() (*joulev1.SessionDown, error)
}

type simulatedHost struct {
	id       ledger.HostID
	key      ed25519.PrivateKey
	beat     joulev1.Heartbeat
	promoted map[uint64]bool
	ticket   tls.ClientSessionCache
	broke    bool // it has lost a session

	unreachable bool // its last try reached no server
}

// Beater is the part of this program that is many hosts.
func Beater(ctx context.Context, in io.Reader, out io.Writer) error {
	runtime.GOMAXPROCS(1) // the hosts leave as much of the machine as they can
	debug.SetGCPercent(400)
	dec, b := json.NewDecoder(in), &beater{}
	if err := dec.Decode(&b.beaterConfig); err != nil {
		return err
	}
	roots, err := tlsca.ReadPool("ca", b.CA)
	if err != nil {
		return err
	}
	b.tls = &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}
	b.tries = make(chan struct{}, 64)
	if b.Layout.LeaderOnly {
		b.tries = make(chan struct{}, b.Layout.Hosts())
	}
	for _, h := range b.hosts() {
		go b.keep(ctx, h)
	}
	return serve(ctx, io.MultiReader(dec.Buffered(), in), out, map[string]func(context.Context, json.RawMessage) (any, error){
		"counts": op(func(any) (hostCounts, error) {
			return hostCounts{int(b.acknowledged.Load()), int(b.promoted.Load()), int(b.broken.Load()), int(b.poolHostsBack.Load())}, nil
		}),
		"hurry": op(func(any) (bool, error) { return b.fullPace.Swap(true), nil }),
		"cut":   op(func(any) (bool, error) { return b.powerCut.Swap(true), nil }),
		"measure": op(func(d time.Duration) (got Beats, _ error) {
			b.swapSamples([]float64{})
			<-time.After(d)
			if ms := b.swapSamples(nil); len(ms) > 0 {
				got.PerS = float64(len(ms)) / d.Seconds()
				got.P50Ms, got.P99Ms = percentiles(ms)
			}
			return got, nil
		}),
	})
}

func (b *beater) swapSamples(next []float64) (last []float64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	last, b.ms = b.ms, next
	return last
}

func (b *beater) hosts() (all []*simulatedHost) {
	for id := range ledger.HostID(b.Layout.Hosts()) {
		all = append(all, &simulatedHost{id: id + 1, key: workload.HostKey(id + 1), beat: joulev1.Heartbeat{TermMs: b.Layout.TermMs}, promoted: map[uint64]bool{},
			ticket: tls.NewLRUClientSessionCache(1)})
	}
	for lease := 1; lease <= b.Layout.leases(); lease++ {
		beat := &all[b.Layout.hostOf(lease)-1].beat
		beat.LeaseIds = append(beat.LeaseIds, uint64(lease))
		if lease <= 2*b.Layout.Slots {
			beat.Members = append(beat.Members, &joulev1.Member{LeaseId: uint64(lease), Ready: true})
		}
	}
	return all
}

// keep makes one session after the other.
func (b *beater) keep(ctx context.Context, h *simulatedHost) {
	const pauseMin, pauseMax, pauseWithPools = 50 * time.Millisecond, 2 * time.Second, 100 * time.Millisecond
	<-time.After(rand.N(time.Duration(b.Layout.Hosts()) * 3 * time.Millisecond)) // the first time isn't measured
	for pause := pauseMin; ctx.Err() == nil; pause = min(2*pause, pauseMax) {
		if b.session(ctx, h) {
			pause = pauseMin
			h.broke = true
			b.broken.Add(1)
			b.acknowledged.Add(-1)
		}
		if h.unreachable && len(h.beat.Members) > 0 {
			pause = min(pause, pauseWithPools)
		}
		<-time.After(pause/2 + rand.N(pause/2))
	}
}

// open connects on the host's own connection, which ends with ctx.
func (b *beater) open(ctx context.Context, h *simulatedHost) (sessionStream, error) {
	if b.Layout.Wire == HTTP2 {
		hc, err := client.HTTPClient("https://"+b.Addr, b.CA)
		if err != nil {
			return nil, err
		}
		return joulev1connect.NewHostServiceClient(hc, "https://"+b.Addr).Session(ctx)
	}
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", b.Addr)
	h.unreachable = err != nil
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	if b.Layout.Wire == Echo {
		return dialEcho(ctx, conn, b.tls)
	}
	config := b.tls.Clone()
	config.ClientSessionCache = h.ticket
	return frames.Handshake(context.Background(), conn, config, "127.0.0.1")
}

// session reports whether a heartbeat was acknowledged before it broke.
func (b *beater) session(ctx context.Context, h *simulatedHost) (worked bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	const patience = 5 * time.Second
	waits := len(h.beat.Members) == 0
	if waits {
		b.tries <- struct{}{}
	}
	giveUp := time.AfterFunc(patience, cancel)
	st, err := b.open(ctx, h)
	giveUp.Reset(patience)
	if err == nil && b.Layout.Wire != Echo {
		err = greet(st, h.id, h.key, make([]byte, 16))
	}
	if waits {
		<-b.tries
	}
	if !giveUp.Stop() || err != nil {
		return false
	}
	timer := time.NewTimer(0)
	up := &joulev1.SessionUp{Message: &joulev1.SessionUp_Heartbeat{Heartbeat: &h.beat}}
	for due := time.Now(); !b.powerCut.Load() || int(h.id) > b.Layout.Holders; <-timer.C {
		ack := exchange(st, up)
		if ack == nil {
			return worked
		}
		late, every := time.Since(due), b.interval(h)
		b.take(h, ack, late)
		if !worked && (ack.Servers > 0 || len(h.beat.Members) == 0) {
			worked, due = true, due.Add(-rand.N(every)) // hosts don't beat in step
			b.acknowledged.Add(1)
			if h.broke && len(h.beat.Members) > 0 {
				b.poolHostsBack.Add(1)
			}
		}
		due = due.Add(late.Truncate(every) + every)
		timer.Reset(time.Until(due))
	}
	<-ctx.Done() // a machine without power closes nothing
	return worked
}

// interval returns the time between a host's heartbeats. Until heartbeats are measured, hosts without
// pools beat at a third of their pace: at the full one, 10,000 leave two cores no time for handshakes.
func (b *beater) interval(h *simulatedHost) time.Duration {
	switch {
	case len(h.beat.Members) > 0:
		return 100 * time.Millisecond
	case b.fullPace.Load():
		return time.Second
	}
	return 3 * time.Second
}

// exchange sends a heartbeat and returns its answer; nil if the session broke.
func exchange(st sessionStream, up *joulev1.SessionUp) *joulev1.HeartbeatAck {
	beat := up.GetHeartbeat()
	beat.Number++
	for err := st.Send(up); err == nil; {
		var m *joulev1.SessionDown
		m, err = st.Receive()
		if ack := m.GetHeartbeatAck(); ack.GetNumber() == beat.Number && len(ack.Places) == len(beat.Members) {
			return ack
		}
	}
	return nil
}

func (b *beater) take(h *simulatedHost, ack *joulev1.HeartbeatAck, late time.Duration) {
	for i, p := range ack.Places {
		if ack.Servers > 0 {
			h.beat.Members[i].Epoch = p.Epoch
		}
		if p.Renewed && int(p.LeaseId) > b.Layout.Slots && !h.promoted[p.LeaseId] {
			h.promoted[p.LeaseId] = true
			b.promoted.Add(1)
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ms != nil {
		b.ms = append(b.ms, float64(late.Microseconds())/1000)
	}
}
