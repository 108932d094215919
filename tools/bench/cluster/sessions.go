package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"time"

	"github.com/joulecloud/joule/tools/bench/proc"
)

// Beats is the result of one measurement of heartbeats.
type Beats struct {
	EveryMs  int64   `json:"every_ms"`
	Hosts    int     `json:"hosts"` // each with a session to every server
	PerS     float64 `json:"acks_per_s"`
	P50Ms    float64 `json:"ack_ms_p50"`
	P99Ms    float64 `json:"ack_ms_p99"`
	CPUUs    float64 `json:"server_cpu_us_per_beat"`
	HostUs   float64 `json:"host_cpu_us_per_beat"`              // of the made-up hosts
	Live     int64   `json:"server_live_bytes_per_session"`     // in use
	Resident int64   `json:"server_resident_bytes_per_session"` // with what the collector has not taken back
	BusyPart float64 `json:"machine_busy"`                      // by servers and hosts together; 1: nothing is left of it
}

// AckMax is the highest 99th percentile of acknowledgement latency, in ms, that a term has room for.
const AckMax = 50

// Sessions connects more and more hosts, which beat every so often, until one in a hundred
// acknowledgements takes longer than AckMax ms, or all hosts have come. Hosts that beat
// more than once a second have a member of a pool.
func (c *Cluster) Sessions(every, each time.Duration, say func(Beats)) error {
	empty, err := c.resident()
	if err != nil {
		return err
	}
	fresh, err := c.live()
	if err != nil {
		return err
	}
	idle, err := proc.TreeCPU(pids(c.servers)...)
	if err != nil {
		return err
	}
	<-time.After(each / 2)
	rests, err := proc.TreeCPU(pids(c.servers)...)
	if err != nil {
		return err
	}
	idle = 2 * (rests - idle) // what the servers need by themselves in that time
	p, err := spawn("hosts", c.cfg.Program, "beater", beaterConfig{URLs: c.urls, CA: c.tls.CA, EveryMs: every.Milliseconds()})
	if err != nil {
		return err
	}
	defer func() { _ = p.stop() }() // its sessions end with it
	for n := min(250, c.cfg.Spec.Hosts); ; n = min(2*n, c.cfg.Spec.Hosts) {
		if err := p.call("connect", n, nil); err != nil {
			return err
		}
		if err := p.call("run", each.Milliseconds()/2, &beats{}); err != nil { // until all is warm
			return err
		}
		before, err := proc.TreeCPU(pids(c.servers)...)
		if err != nil {
			return err
		}
		clients, err := proc.TreeCPU(p.pid())
		if err != nil {
			return err
		}
		if err := c.profile(fmt.Sprintf("beats-%s-%d", every, n)); err != nil {
			return err
		}
		var got beats
		if err := p.call("run", each.Milliseconds(), &got); err != nil {
			return err
		}
		if err := c.profile(""); err != nil {
			return err
		}
		after, err := proc.TreeCPU(pids(c.servers)...)
		now, err2 := proc.TreeCPU(p.pid())
		full, err3 := c.resident()
		live, err4 := c.live()
		if err := errors.Join(err, err2, err3, err4); err != nil {
			return err
		}
		perBeat := func(d time.Duration) float64 { return float64(d.Microseconds()) / float64(max(got.Acks, 1)) }
		b := Beats{EveryMs: every.Milliseconds(), Hosts: n, PerS: float64(got.Acks) / each.Seconds(), P50Ms: got.P50Ms, P99Ms: got.P99Ms,
			CPUUs: perBeat(after - before - idle), HostUs: perBeat(now - clients), Resident: (full - empty) / int64(n*len(c.servers)), Live: (live - fresh) / int64(n*len(c.servers)),
			BusyPart: (after - before + now - clients).Seconds() / each.Seconds() / float64(runtime.NumCPU())}
		say(b)
		if b.P99Ms > AckMax || n == c.cfg.Spec.Hosts {
			return nil
		}
	}
}

// resident is the memory of all servers.
func (c *Cluster) resident() (sum int64, err error) {
	each, err := c.Resident()
	for _, n := range each {
		sum += n
	}
	return sum, err
}

// live is what all servers have in use.
func (c *Cluster) live() (sum int64, err error) {
	each := make([]int64, len(c.servers))
	err = c.all(c.servers, "live", func(int) any { return nil }, func(i int) any { return &each[i] })
	for _, n := range each {
		sum += n
	}
	return sum, err
}

// beaterConfig is a process of hosts that only beat.
type beaterConfig struct {
	URLs    []string `json:"urls"`
	CA      string   `json:"ca"`
	EveryMs int64    `json:"every_ms"`
}

type beats struct {
	Acks  int64   `json:"acks"`
	P50Ms float64 `json:"p50_ms"`
	P99Ms float64 `json:"p99_ms"`
}

// Beater is the part of this program that is many hosts with a session to each server.
func Beater(ctx context.Context, in io.Reader, out io.Writer) error {
	dec := json.NewDecoder(in)
	b := &beater{}
	if err := dec.Decode(&b.cfg); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return serve(ctx, io.MultiReader(dec.Buffered(), in), out, map[string]func(context.Context, json.RawMessage) (any, error){
		"connect": func(ctx context.Context, a json.RawMessage) (any, error) {
			var n int
			if err := json.Unmarshal(a, &n); err != nil {
				return nil, err
			}
			return nil, b.connect(ctx, n)
		},
		"run": func(ctx context.Context, a json.RawMessage) (any, error) {
			var ms int64
			if err := json.Unmarshal(a, &ms); err != nil {
				return nil, err
			}
			b.measure(true)
			select {
			case <-time.After(time.Duration(ms) * time.Millisecond):
			case <-ctx.Done():
			}
			got := b.measure(false)
			if got.Acks == 0 {
				return nil, fmt.Errorf("nothing was acknowledged: %w", b.failure())
			}
			return got, nil
		},
	})
}
