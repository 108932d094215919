package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// Prober polls each task of the service as a user would, and records the answers.
type Prober struct {
	Stop func()

	mu      sync.Mutex
	answers []timedAnswer // in the order in which they came
}

type timedAnswer struct {
	Answer
	at time.Time
}

const (
	probeEvery = 2 * time.Millisecond
	// A frozen task accepts connections and answers once it is thawed. With a short timeout, it
	// would find a backlog of dead connections then.
	probeWait = 2 * time.Second
	justNow   = 50 * time.Millisecond
)

// Dialer connects to one task.
type Dialer = func(ctx context.Context, network, addr string) (net.Conn, error)

// probe starts to poll the tasks at the given addresses.
func probe(ctx context.Context, addrs []string) *Prober {
	targets := map[string]Dialer{}
	for _, addr := range addrs {
		targets[addr] = (&net.Dialer{}).DialContext
	}
	return StartProber(ctx, targets)
}

// StartProber starts to poll tasks, each through its own dialer.
func StartProber(ctx context.Context, targets map[string]Dialer) *Prober {
	ctx, cancel := context.WithCancel(ctx)
	p := &Prober{}
	var wg sync.WaitGroup
	for addr, dial := range targets {
		wg.Go(func() {
			client := &http.Client{Timeout: probeWait, Transport: &http.Transport{DialContext: dial}}
			for ctx.Err() == nil {
				if a, ok := ask(ctx, client, addr); ok {
					p.mu.Lock()
					p.answers = append(p.answers, timedAnswer{a, time.Now()})
					p.mu.Unlock()
				}
				Sleep(ctx, probeEvery)
			}
		})
	}
	p.Stop = func() { cancel(); wg.Wait() }
	return p
}

func ask(ctx context.Context, client *http.Client, addr string) (a Answer, ok bool) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/", nil)
	if err != nil {
		return a, false
	}
	resp, err := client.Do(req)
	if err != nil {
		return a, false
	}
	defer func() { _ = resp.Body.Close() }()
	return a, json.NewDecoder(resp.Body).Decode(&a) == nil
}

// last is the newest answer; the zero value: there was none.
func (p *Prober) last() timedAnswer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.answers) == 0 {
		return timedAnswer{}
	}
	return p.answers[len(p.answers)-1]
}

// awaitAnswer returns the newest answer, and waits if there is none yet. On a busy machine, a task may not have begun to listen.
func (p *Prober) awaitAnswer(ctx context.Context) (timedAnswer, error) {
	for ctx.Err() == nil {
		if a := p.last(); !a.at.IsZero() {
			return a, nil
		}
		Sleep(ctx, 5*time.Millisecond)
	}
	return timedAnswer{}, fmt.Errorf("the service doesn't answer: %w", ctx.Err())
}

// Serving returns the allocations that have answered within the last moment.
func (p *Prober) Serving() (allocs []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range slices.Backward(p.answers) {
		if time.Since(a.at) > justNow {
			break
		}
		if !slices.Contains(allocs, a.AllocID) {
			allocs = append(allocs, a.AllocID)
		}
	}
	return allocs
}

// WaitForTakeover waits until an allocation that isn't in served answers. It returns the
// times of the lost allocation's last answer and of its successor's first.
func (p *Prober) WaitForTakeover(ctx context.Context, lost string, served []string) (last, first time.Time, err error) {
	p.mu.Lock()
	from := len(p.answers)
	p.mu.Unlock()
	for {
		p.mu.Lock()
		for _, a := range p.answers[:from] {
			if a.AllocID == lost {
				last = a.at
			}
		}
		for _, a := range p.answers[from:] {
			if a.AllocID == lost {
				last = a.at
			}
			if !slices.Contains(served, a.AllocID) {
				p.mu.Unlock()
				return last, a.at, nil
			}
		}
		p.mu.Unlock()
		Sleep(ctx, 5*time.Millisecond)
		if ctx.Err() != nil {
			return last, first, fmt.Errorf("nobody answers in its place: %w", ctx.Err())
		}
	}
}

// gap returns an allocation's last answer and the first later answer of another. ok is
// false until there is one.
func (p *Prober) gap(alloc string) (before, after timedAnswer, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range p.answers {
		switch {
		case a.AllocID == alloc:
			before = a
		case !before.at.IsZero():
			return before, a, true
		}
	}
	return before, after, false
}

// FirstAnswerExcept returns the time of the first answer from an allocation that isn't in
// known.
func (p *Prober) FirstAnswerExcept(known []string) (at time.Time, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range p.answers {
		if !slices.Contains(known, a.AllocID) {
			return a.at, true
		}
	}
	return at, false
}
