package daemon

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/settlement/gateway"
)

const (
	// leaveMax is how long a gateway that is told to stop goes on taking requests. HAProxy's
	// default checks take 6 s to notice.
	leaveMax = 7 * time.Second
	// quietFor is the time without a request after which nobody seems to send any more.
	quietFor = time.Second
	// balancerChecks is how many health checks show a balancer, and how many it needs to fail.
	balancerChecks = 3
	// stopWait is how long requests may take to end once the gateway has closed its ports.
	stopWait = 10 * time.Second
)

// departure lets a gateway leave a load balancer before it closes its ports. It fails the health
// checks, and closes each connection after its next answer, so that none is closed under a request.
type departure struct {
	began       time.Time
	leaving     atomic.Bool
	lastRequest atomic.Int64 // since began; 0: there was none
	lastCheck   atomic.Int64 // the same
	passed      atomic.Int64 // health checks
	failed      atomic.Int64 // health checks since it began to leave
}

func (d *departure) now() int64 { return int64(time.Since(d.began)) }

func (d *departure) within(last *atomic.Int64, span time.Duration) bool {
	at := last.Load()
	return at != 0 && d.now()-at < int64(span)
}

// watch wraps the handler of users' requests.
func (d *departure) watch(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		d.lastRequest.Store(d.now())
		if d.leaving.Load() && r.Header.Get("Upgrade") == "" {
			w.Header().Set("Connection", "close") // for HTTP/2, net/http sends GOAWAY instead
		}
		next.ServeHTTP(w, r)
	})
}

// health answers 200 from when the gateway knows the services until it begins to leave.
func (d *departure) health(table *gateway.Table) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		d.lastCheck.Store(d.now())
		switch {
		case d.leaving.Load():
			d.failed.Add(1)
			http.Error(w, "this gateway is stopping", http.StatusServiceUnavailable)
		case !table.Ready():
			http.Error(w, "no settlement server has told the services yet", http.StatusServiceUnavailable)
		default:
			d.passed.Add(1)
			_, _ = w.Write([]byte("ok\n"))
		}
	}
}

// leave returns once a balancer has noticed and no more requests come, or after leaveMax.
func (d *departure) leave() {
	d.leaving.Store(true)
	for end := time.Now().Add(leaveMax); time.Now().Before(end); <-time.After(quietFor / 20) {
		unnoticed := d.passed.Load() >= balancerChecks && d.within(&d.lastCheck, leaveMax) && d.failed.Load() < balancerChecks
		if !unnoticed && !d.within(&d.lastRequest, quietFor) {
			return
		}
	}
}

// drain closes the users' ports and waits for the requests in flight.
func (p *ports) drain(d *departure, handler *gateway.Handler) {
	for _, ln := range p.forUsers {
		_ = ln.Close()
	}
	if d.within(&d.lastRequest, quietFor) {
		<-time.After(quietFor / 4) // Shutdown drops the requests of new connections that aren't read yet
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var servers sync.WaitGroup
	for _, s := range p.users {
		servers.Go(func() { _ = s.Shutdown(ctx) }) // closes idle connections, and sends GOAWAY
	}
	handler.Drain(stopWait)
	flushed := time.AfterFunc(quietFor, cancel) // the end of an answer is written after its handler has returned
	defer flushed.Stop()
	servers.Wait()
}
