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
	"sync/atomic"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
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
	tls                            *tls.Config
	powerCut                       atomic.Bool // of the holders
	acknowledged, promoted, broken atomic.Int64
}

// hostCounts are hosts whose session works, standbys whose new epoch is renewed, and sessions that broke.
type hostCounts struct{ Acknowledged, Promoted, Broken int }

type simulatedHost struct {
	id       ledger.HostID
	key      ed25519.PrivateKey
	beat     joulev1.Heartbeat
	promoted map[uint64]bool
	ticket   tls.ClientSessionCache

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
	for _, h := range b.hosts() {
		go b.keep(ctx, h)
	}
	return serve(ctx, io.MultiReader(dec.Buffered(), in), out, map[string]func(context.Context, json.RawMessage) (any, error){
		"counts": op(func(any) (hostCounts, error) {
			return hostCounts{int(b.acknowledged.Load()), int(b.promoted.Load()), int(b.broken.Load())}, nil
		}),
		"cut": op(func(any) (bool, error) { return b.powerCut.Swap(true), nil }),
	})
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
	<-time.After(rand.N(time.Duration(b.Layout.Hosts()) * 3 * time.Millisecond))
	for pause := pauseMin; ctx.Err() == nil; pause = min(2*pause, pauseMax) {
		if b.session(ctx, h) {
			pause = pauseMin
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
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", b.Addr)
	h.unreachable = err != nil
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	config := b.tls.Clone()
	config.ClientSessionCache = h.ticket
	return frames.Handshake(context.Background(), conn, config, "127.0.0.1")
}

// session reports whether a heartbeat was acknowledged before it broke.
func (b *beater) session(ctx context.Context, h *simulatedHost) (worked bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	const patience = 5 * time.Second
	giveUp := time.AfterFunc(patience, cancel)
	st, err := b.open(ctx, h)
	giveUp.Reset(patience)
	if err == nil {
		err = greet(st, h.id, h.key, make([]byte, 16))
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
		late, every := time.Since(due), h.interval()
		b.take(h, ack)
		if !worked && (ack.Servers > 0 || len(h.beat.Members) == 0) {
			worked, due = true, due.Add(-rand.N(every)) // hosts don't beat in step
			b.acknowledged.Add(1)
		}
		due = due.Add(late.Truncate(every) + every)
		timer.Reset(time.Until(due))
	}
	<-ctx.Done() // a machine without power closes nothing
	return worked
}

// interval returns the time between a host's heartbeats.
func (h *simulatedHost) interval() time.Duration {
	if len(h.beat.Members) > 0 {
		return 100 * time.Millisecond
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

func (b *beater) take(h *simulatedHost, ack *joulev1.HeartbeatAck) {
	for i, p := range ack.Places {
		if ack.Servers > 0 {
			h.beat.Members[i].Epoch = p.Epoch
		}
		if p.Renewed && int(p.LeaseId) > b.Layout.Slots && !h.promoted[p.LeaseId] {
			h.promoted[p.LeaseId] = true
			b.promoted.Add(1)
		}
	}
}
