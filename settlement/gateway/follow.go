package gateway

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
)

const (
	// silentAfter is how long a server's stream may be silent before it is reopened. Servers
	// send every second.
	silentAfter = 3 * time.Second
	// loadsEvery is how often the services' load is reported to the servers.
	loadsEvery = 2 * time.Second
	// loadBytes bounds one message of loads: a server takes 64 KiB.
	loadBytes = 48 << 10
	// Pauses before a server is tried again.
	pauseMin, pauseMax = 50 * time.Millisecond, time.Second
)

// Follower keeps a stream to one settlement server. It feeds the server's services into the
// Table, and reports their load back.
type Follower struct {
	Server string // its URL
	API    joulev1connect.GatewayServiceClient
	Hello  *joulev1.GatewayHello
	Table  *Table
	Roster *client.Roster // is told the list of servers; may be nil
	Log    *slog.Logger

	// Report has the latest probe and the gateway's settings. Each new value is sent once. It may be nil.
	Report *atomic.Pointer[joulev1.GatewayLoads]
}

// Run keeps the stream open until ctx ends, reconnecting with backoff.
func (f *Follower) Run(ctx context.Context) {
	v := f.Table.addView()
	defer v.remove()
	pause := pauseMin
	logged := "" // what is wrong is logged once
	for {
		heard, err := f.follow(ctx, v)
		v.lost()
		if ctx.Err() != nil {
			return
		}
		if f.Roster != nil {
			f.Roster.Lost(f.Server)
		}
		if heard {
			pause, logged = pauseMin, ""
		}
		if err.Error() != logged {
			logged = err.Error()
			f.Log.LogAttrs(ctx, slog.LevelWarn, "a settlement server isn't heard: what it said last, or the others say, goes on to count",
				slog.String("server", f.Server), slog.Any("error", err))
		}
		t := time.NewTimer(pause/2 + rand.N(pause/2))
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return
		}
		pause = min(2*pause, pauseMax)
	}
}

var errSilent = errors.New("it says nothing any more")

// follow runs one stream until it fails. heard reports whether any message arrived.
func (f *Follower) follow(ctx context.Context, v *view) (heard bool, _ error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(silentAfter, func() { cancel(errSilent) })
	defer silence.Stop()
	why := func(err error) error {
		if cause := context.Cause(ctx); cause != nil {
			return cause
		}
		return client.Rebuild(f.Server, err)
	}
	st, err := f.API.Follow(ctx)
	if err != nil {
		return false, why(err)
	}
	defer func() { _ = st.CloseResponse() }()
	hello := proto.CloneOf(f.Hello)
	hello.ChecksKeys = true
	hello.HasServices = len(f.Table.all()) > 0
	if err := st.Send(&joulev1.FollowRequest{Message: &joulev1.FollowRequest_Hello{Hello: hello}}); err != nil {
		if _, rerr := st.Receive(); rerr != nil {
			err = rerr // the server's reason
		}
		return false, why(err)
	}
	for {
		m, err := st.Receive()
		if err != nil {
			return heard, why(err)
		}
		silence.Reset(silentAfter)
		if !heard {
			heard = true
			v.connected()
			f.Log.LogAttrs(ctx, slog.LevelInfo, "follows a settlement server", slog.String("server", f.Server))
			done := make(chan struct{})
			defer func() { cancel(nil); <-done }()
			go func() {
				defer close(done)
				f.reportLoads(ctx, func(l *joulev1.GatewayLoads) error {
					return st.Send(&joulev1.FollowRequest{Message: &joulev1.FollowRequest_Loads{Loads: l}})
				})
			}()
		}
		if f.Roster != nil && m.Membership != nil {
			f.Roster.Heard(f.Server, m.Membership)
		}
		v.apply(m)
	}
}

// reportLoads sends the server the loads that have changed, periodically and at each surge,
// until ctx ends.
func (f *Follower) reportLoads(ctx context.Context, send func(*joulev1.GatewayLoads) error) {
	tick := time.NewTicker(loadsEvery)
	defer tick.Stop()
	surges := f.Table.surges.subscribe()
	defer surges.unsubscribe()
	last := map[uint32]*joulev1.ServiceLoad{}
	var reported *joulev1.GatewayLoads
	services := f.Table.all()
	for {
		var loads []*joulev1.ServiceLoad
		size := 0
		for _, s := range services {
			l, news := s.load(last[s.pool])
			if !news {
				continue
			}
			last[s.pool] = l
			size += proto.Size(l) + 4
			if size > loadBytes && len(loads) > 0 {
				if send(&joulev1.GatewayLoads{Loads: loads}) != nil {
					return // Receive returns the cause
				}
				loads, size = nil, proto.Size(l)+4
			}
			loads = append(loads, l)
		}
		if len(loads) > 0 && send(&joulev1.GatewayLoads{Loads: loads}) != nil {
			return
		}
		if f.Report != nil && f.Report.Load() != reported {
			reported = f.Report.Load()
			if send(f.forServer(reported)) != nil {
				return
			}
		}
		select {
		case <-surges.changed:
			services = surges.drain()
		case <-tick.C:
			services = f.Table.all()
			kept := make(map[uint32]*joulev1.ServiceLoad, len(services))
			for _, s := range services {
				if l := last[s.pool]; l != nil {
					kept[s.pool] = l
				}
			}
			last = kept
		case <-ctx.Done():
			return
		}
	}
}

// forServer leaves the settings, which have private keys, out of a report that isn't sent over TLS.
func (f *Follower) forServer(report *joulev1.GatewayLoads) *joulev1.GatewayLoads {
	if strings.HasPrefix(f.Server, "https://") {
		return report
	}
	return &joulev1.GatewayLoads{Probe: report.Probe}
}
