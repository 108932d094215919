package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/tasknet"
	"github.com/joulecloud/joule/driver/traffic"
	"github.com/joulecloud/joule/settlement/tunnel"
)

const (
	// callsMax bounds one task's connections to private names, so that it leaves room for its neighbours'.
	callsMax = 512
	// gatewayWait is how long a call waits for a connection to a gateway.
	gatewayWait = 10 * time.Second
	lookEvery   = 10 * time.Millisecond // for a task's network, or a gateway
	// farewell is how long the connections of a task that has ended may deliver its last bytes.
	farewell = 5 * time.Second
)

// callers listens at the private names of this host's tasks.
type callers struct {
	ctx     context.Context
	uplinks *uplinks
	changed func() // after a state has

	listening     context.Context // ends when another relay listens in this one's place
	stopListening context.CancelFunc

	mu  sync.Mutex
	all map[uint64]*caller // by lease
}

// caller is a task that uses private names.
type caller struct {
	hostapi.Caller
	end   context.CancelFunc
	calls chan struct{}        // has an element for each connection
	state *hostapi.CallerState // nil: it has no listeners yet. Guarded by callers.mu.
}

func newCallers(ctx context.Context, u *uplinks, changed func()) *callers {
	cs := &callers{ctx: ctx, uplinks: u, changed: changed}
	cs.listening, cs.stopListening = context.WithCancel(ctx)
	return cs
}

// replace sets the tasks that use private names.
func (cs *callers) replace(now []hostapi.Caller) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	before := cs.all
	cs.all = map[uint64]*caller{}
	for _, task := range now {
		if c := before[task.Lease]; c != nil {
			cs.all[task.Lease] = c
			delete(before, task.Lease)
		} else if cs.listening.Err() == nil {
			ctx, end := context.WithCancel(cs.ctx)
			cs.all[task.Lease] = &caller{Caller: task, end: end, calls: make(chan struct{}, callsMax)}
			go cs.serve(ctx, cs.all[task.Lease])
		}
	}
	for _, c := range before {
		time.AfterFunc(farewell, c.end)
	}
}

func (cs *callers) states() map[uint64]hostapi.CallerState {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	out := map[uint64]hostapi.CallerState{}
	for lease, c := range cs.all {
		if c.state != nil {
			out[lease] = hostapi.CallerState{Error: c.state.Error, Failures: maps.Clone(c.state.Failures)}
		}
	}
	return out
}

// serve listens at a task's names from when its network exists, which is before its command runs.
func (cs *callers) serve(ctx context.Context, c *caller) {
	pid, err := shim.CreatedPidIn(c.Dir)
	for errors.Is(err, os.ErrNotExist) && machine.Sleep(ctx, lookEvery) {
		pid, err = shim.CreatedPidIn(c.Dir)
	}
	var counter *traffic.Counter
	if err == nil {
		counter, err = traffic.Open(c.Dir)
	}
	listeners := map[string]net.Listener{}
	for _, name := range c.Names {
		if err != nil || listeners[name] != nil {
			continue
		}
		var ln net.Listener
		if ln, err = tasknet.Listen(pid, hostapi.PrivateAddress(name)); err == nil {
			listeners[name] = ln
		}
	}
	cs.mu.Lock()
	c.state = (&hostapi.CallerState{Failures: map[string]string{}})
	if err != nil {
		c.state.Error = err.Error()
	}
	cs.mu.Unlock()
	cs.changed()
	for name, ln := range listeners {
		go accept(ctx, ln, func(task net.Conn) {
			if err := cs.call(ctx, c, name, task, counter); err != nil {
				cs.failed(c, name, err)
				tunnel.Reset(task)
			}
		})
	}
	select {
	case <-ctx.Done():
	case <-cs.listening.Done():
	}
	for _, ln := range listeners {
		_ = ln.Close()
	}
}

func accept(ctx context.Context, ln net.Listener, serve func(net.Conn)) {
	for {
		conn, err := ln.Accept()
		if err == nil {
			go serve(conn)
		} else if errors.Is(err, net.ErrClosed) || !machine.Sleep(ctx, dialPauseMin) {
			return
		}
	}
}

// call carries one connection of a task to a gateway.
func (cs *callers) call(ctx context.Context, c *caller, name string, task net.Conn, counter *traffic.Counter) error {
	select {
	case c.calls <- struct{}{}:
		defer func() { <-c.calls }()
	default:
		return fmt.Errorf("the task has %d connections to private names already", callsMax)
	}
	service, through, err := cs.uplinks.call(ctx, c.Lease, name)
	if err != nil {
		return err
	}
	defer through.calls.Add(-1)
	tunnel.Splice(ctx, task, service, func(out, in int) { _ = counter.Direct(uint64(out + in)) }) // a full disk ends no connection
	return nil
}

// failed has hostd tell the customer why a connection failed, since the task sees only a reset.
func (cs *callers) failed(c *caller, name string, why error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if c.state.Failures[name] != why.Error() {
		c.state.Failures[name] = why.Error()
		cs.changed()
	}
}

// call asks each gateway in turn for a connection to a private name, the one with the shortest path first.
// The connection counts in its link's calls, which the caller lowers when it ends.
func (u *uplinks) call(ctx context.Context, lease uint64, name string) (conn net.Conn, _ *link, err error) {
	links := u.idlestLinks()
	for end := time.Now().Add(gatewayWait); len(links) == 0; links = u.idlestLinks() {
		if time.Now().After(end) || !machine.Sleep(ctx, lookEvery) {
			return nil, nil, errors.New("its host is connected to no gateway, and private names lead through one")
		}
	}
	for _, l := range byPath(ctx, links, lease, name) {
		l.calls.Add(1)
		conn, err = l.Call(ctx, lease, name)
		if err == nil {
			return conn, l, nil
		}
		l.calls.Add(-1)
	}
	return nil, nil, err
}

// idlestLinks returns the connection with the fewest streams to each gateway, in that order.
func (u *uplinks) idlestLinks() (links []*link) {
	u.mu.Lock()
	defer u.mu.Unlock()
	byStreams := func(a, b *link) int { return cmp.Compare(a.Streams(), b.Streams()) }
	for _, g := range u.gateways {
		if len(g.links) > 0 {
			links = append(links, slices.MinFunc(g.links, byStreams))
		}
	}
	slices.SortFunc(links, byStreams)
	return links
}
