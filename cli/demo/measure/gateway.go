package measure

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/jobs"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Gateway is gateway.json: how services behind a gateway were used while their hosts fell
// silent, one after the other.
type Gateway struct {
	Seconds      float64              `json:"seconds"`
	Hosts        int                  `json:"hosts_lost"`
	Requests     int                  `json:"requests"`
	FailedSafe   int                  `json:"failed_safe"`
	FailedUnsafe int                  `json:"failed_unsafe"`
	Broken       int                  `json:"streams_broken_off"`
	LongestMs    float64              `json:"longest_ms"` // of those that may be repeated
	ByKind       map[string]*Requests `json:"by_kind"`
	// HAProxy is the same for the web server alone behind HAProxy, whose hosts have open
	// ports; absent where there is none.
	HAProxy map[string]*Requests `json:"haproxy,omitempty"`
}

const (
	gatewayDomain = "joule.test"
	lostEvery     = 5 * time.Second // on average
	lostFor       = 2 * time.Second
	webPort       = 8080 // of nginx, in the job
)

// runGateway sends requests to two services for o.Gateway, while their hosts are cut off in
// turn. The hosts have no open port.
func runGateway(ctx context.Context, o demo.Options, out io.Writer) error {
	return withCluster(ctx, o, out, devcluster.Config{GatewayDomain: gatewayDomain, Hosts: cuttableHosts()}, func(d *scenario, dir, program string) error {
		return (&gatewayRun{d}).run(ctx, dir, program)
	})
}

// gatewayRun measures what users of a gateway see while hosts are lost.
type gatewayRun struct{ *scenario }

func (g *gatewayRun) run(ctx context.Context, dir, program string) error {
	if err := g.setUp(ctx); err != nil {
		return err
	}
	job, err := jobs.Write(jobs.GatewayFile, dir)
	if err != nil {
		return err
	}
	if err := g.Command(ctx, "nomad", "job", "run", "-detach", "-var", "program="+demo.ProgramURL(program), job); err != nil {
		return err
	}
	for _, group := range []string{"web", "model"} {
		if err := g.groupReady(ctx, group); err != nil {
			return err
		}
	}
	if err := g.Command(ctx, "joule", "service", "list"); err != nil {
		return err
	}
	demo.Sleep(ctx, time.Until(g.ServersStarted.Add(demo.ServerWarmUp)))
	return g.measure(ctx, dir)
}

// groupReady waits until a group's pool has both slots held and a standby.
func (g *gatewayRun) groupReady(ctx context.Context, group string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		r, err := g.Cluster.API.GetPool(ctx, &joulev1.GetPoolRequest{Job: "shop", Group: group})
		if err == nil && r.Pool.Held == 2 && r.Pool.Ready > 0 {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("the pool of group %s isn't ready: %w; it is %v", group, errors.Join(ctx.Err(), err), r.GetPool())
		}
		demo.Sleep(ctx, 50*time.Millisecond)
	}
}

// measure sends requests while it cuts hosts off, and reports what users saw.
func (g *gatewayRun) measure(ctx context.Context, dir string) error {
	demo.Printf(g.Stdout, "$ # users come for %s, while hosts are lost for %s each\n", g.Gateway, lostFor)
	loadCtx, cancel := context.WithTimeout(ctx, g.Gateway)
	defer cancel()
	lost := make(chan int, 1)
	go func() { lost <- g.loseHosts(loadCtx) }()
	began := time.Now()
	uses := requestKinds(gatewayDomain)
	got := runUsers(loadCtx, g.Cluster.Gateway.Addr, uses)
	out := Gateway{Seconds: time.Since(began).Seconds(), Hosts: <-lost, ByKind: got}
	table := func(title string, got map[string]*Requests) {
		demo.Printf(g.Stdout, "%-34s %9s %7s %11s\n", title, "MADE", "FAILED", "LONGEST MS")
		for _, u := range uses {
			if r := got[u.name]; r != nil {
				demo.Printf(g.Stdout, "%-34s %9d %7d %11.0f\n", u.name, r.Sent, r.Failed, r.LongestMs)
			}
		}
	}
	table("REQUESTS", got)
	for _, u := range uses {
		r := got[u.name]
		out.Requests += r.Sent
		switch {
		case u.check != nil:
			out.Broken += r.Failed
		case u.safe:
			out.FailedSafe += r.Failed
			out.LongestMs = max(out.LongestMs, r.LongestMs)
		default:
			out.FailedUnsafe += r.Failed
		}
	}
	demo.Printf(g.Stdout, "%d hosts were lost meanwhile\n\n", out.Hosts)
	var err error
	if out.HAProxy, err = g.measureHAProxy(ctx, dir); err != nil {
		return err
	}
	if out.HAProxy != nil {
		table("THE SAME BEHIND HAPROXY", out.HAProxy)
	}
	if err := demo.WriteJSON(filepath.Join(g.Out, "gateway.json"), out); err != nil {
		return err
	}
	if out.FailedSafe > 0 {
		return fmt.Errorf("%d requests failed that may be repeated; see %s", out.FailedSafe, filepath.Join(g.Out, "gateway.json"))
	}
	return nil
}

// loseHosts cuts one host after the other off for a while, and returns how many.
func (g *gatewayRun) loseHosts(ctx context.Context) (n int) {
	for {
		demo.Sleep(ctx, lostEvery/2+rand.N(lostEvery))
		if ctx.Err() != nil {
			return n
		}
		h := g.Cluster.Hosts[rand.IntN(len(g.Cluster.Hosts))]
		h.Link.Set(false, false)
		demo.Sleep(ctx, lostFor)
		h.Link.Set(true, true)
		n++
	}
}

// requestKinds returns the requests that users make.
func requestKinds(domain string) []requestKind {
	model := "http://model.shop.acme." + domain
	return []requestKind{
		{name: "GET of nginx's page", safe: true, new: request(http.MethodGet, "http://web.shop.acme."+domain+"/", "")},
		{name: "POST with an Idempotency-Key", safe: true, new: request(http.MethodPost, model+"/", "hello", "Idempotency-Key", "one")},
		{name: "POST without", new: request(http.MethodPost, model+"/", "hello")},
		{name: "answer of 20 words in a second", new: request(http.MethodGet, model+"/words", ""), check: checkStream},
	}
}
