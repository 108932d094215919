package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"sync"
	"time"

	"connectrpc.com/connect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/tools/bench/workload"
)

// beater simulates many hosts that send heartbeats.
type beater struct {
	cfg   beaterConfig
	hosts int

	mu     sync.Mutex
	counts bool
	ms     []float64
	err    error
}

// connect opens the sessions of hosts until there are n.
func (b *beater) connect(ctx context.Context, n int) error {
	const atOnce = 32
	turns := make(chan struct{}, atOnce)
	var wg sync.WaitGroup
	for ; b.hosts < n; b.hosts++ {
		host := ledger.HostID(b.hosts + 1)
		for _, url := range b.cfg.URLs {
			turns <- struct{}{}
			wg.Go(func() {
				defer func() { <-turns }()
				st, err := b.open(ctx, url, host)
				if err != nil {
					b.fail(fmt.Errorf("host %d: %w", host, err))
					return
				}
				go b.beat(ctx, st, host)
			})
		}
	}
	wg.Wait()
	return b.failure()
}

func (b *beater) fail(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.err = errors.Join(b.err, err)
}

func (b *beater) failure() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}

// open starts a session on its own connection, as a real host does.
func (b *beater) open(ctx context.Context, url string, host ledger.HostID) (*sessionStream, error) {
	hc, err := client.HTTPClient(url, b.cfg.CA)
	if err != nil {
		return nil, err
	}
	st, err := joulev1connect.NewHostServiceClient(hc, url).Session(ctx)
	if err != nil {
		return nil, err
	}
	incarnation := make([]byte, 16)
	_, _ = rand.Read(incarnation)
	return st, greet(st, host, workload.HostKey(host), incarnation)
}

type sessionStream = connect.BidiStreamForClientSimple[joulev1.SessionUp, joulev1.SessionDown]

// beat sends heartbeats and notes how long each took to be acknowledged.
func (b *beater) beat(ctx context.Context, st *sessionStream, host ledger.HostID) {
	every := time.Duration(b.cfg.EveryMs) * time.Millisecond
	var mu sync.Mutex
	sent := map[uint64]time.Time{}
	go func() {
		for {
			m, err := st.Receive()
			if err != nil {
				if ctx.Err() == nil {
					b.fail(fmt.Errorf("host %d: %w", host, err))
				}
				return
			}
			if ack := m.GetHeartbeatAck(); ack != nil {
				mu.Lock()
				at, ok := sent[ack.Number]
				delete(sent, ack.Number)
				mu.Unlock()
				if ok { // the server also repeats the host's standing once a second
					b.acked(time.Since(at))
				}
			}
		}
	}()
	beat := &joulev1.Heartbeat{LeaseIds: []uint64{uint64(host)}}
	if every < time.Second {
		beat.Members = []*joulev1.Member{{LeaseId: uint64(host), Epoch: uint32(host) % 2, Ready: true}}
	}
	up := &joulev1.SessionUp{Message: &joulev1.SessionUp_Heartbeat{Heartbeat: beat}}
	timer := time.NewTimer(mathrand.N(every))
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			timer.Reset(every)
		case <-ctx.Done():
			return
		}
		beat.Number++
		mu.Lock()
		sent[beat.Number] = time.Now()
		mu.Unlock()
		if st.Send(up) != nil {
			return // Receive says why
		}
	}
}

func (b *beater) acked(took time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.counts {
		b.ms = append(b.ms, float64(took.Microseconds())/1000)
	}
}

// measure starts or stops recording the latency of acknowledgements.
func (b *beater) measure(on bool) (got beats) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.counts = on; !on && len(b.ms) > 0 {
		got.Acks = int64(len(b.ms))
		got.P50Ms, got.P99Ms = percentiles(b.ms)
	}
	b.ms = nil
	return got
}
