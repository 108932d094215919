package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"time"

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

// runGateway has users use two services for o.Gateway, whose hosts have no open port, while
// these hosts are lost in turn.
func runGateway(ctx context.Context, o Options, out io.Writer) error {
	return onCuttable(ctx, o, out, devcluster.Config{GatewayDomain: gatewayDomain, Hosts: cuttable("")}, func(d *demo, dir, program string) error {
		return (&behind{d}).run(ctx, dir, program)
	})
}

// behind is a run with a gateway.
type behind struct{ *demo }

func (g *behind) run(ctx context.Context, dir, program string) error {
	if err := g.open(ctx); err != nil {
		return err
	}
	job, err := jobs.Write(jobs.GatewayFile, dir)
	if err != nil {
		return err
	}
	if err := g.command(ctx, "nomad", "job", "run", "-detach", "-var", "program="+archiveAt(program), job); err != nil {
		return err
	}
	for _, group := range []string{"web", "model"} {
		if err := g.groupReady(ctx, group); err != nil {
			return err
		}
	}
	if err := g.command(ctx, "joule", "service", "list"); err != nil {
		return err
	}
	pause(ctx, time.Until(g.up.Add(settled)))
	return g.use(ctx, dir)
}

// groupReady waits until a group's pool has both slots held and a standby.
func (g *behind) groupReady(ctx context.Context, group string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		r, err := g.cluster.API.GetPool(ctx, &joulev1.GetPoolRequest{Job: "shop", Group: group})
		if err == nil && r.Pool.Held == 2 && r.Pool.Ready > 0 {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("the pool of group %s isn't ready: %w; it is %v", group, errors.Join(ctx.Err(), err), r.GetPool())
		}
		pause(ctx, 50*time.Millisecond)
	}
}

// use makes the load and the faults, and reports what users saw.
func (g *behind) use(ctx context.Context, dir string) error {
	say(g.out, "$ # users come for %s, while hosts are lost for %s each\n", g.Gateway, lostFor)
	loadCtx, cancel := context.WithTimeout(ctx, g.Gateway)
	defer cancel()
	lost := make(chan int, 1)
	go func() { lost <- g.loseHosts(loadCtx) }()
	began := time.Now()
	uses := kinds(gatewayDomain)
	got := users(loadCtx, g.cluster.Gateway.Addr, uses)
	out := Gateway{Seconds: time.Since(began).Seconds(), Hosts: <-lost, ByKind: got}
	table := func(title string, got map[string]*Requests) {
		say(g.out, "%-34s %9s %7s %11s\n", title, "MADE", "FAILED", "LONGEST MS")
		for _, u := range uses {
			if r := got[u.name]; r != nil {
				say(g.out, "%-34s %9d %7d %11.0f\n", u.name, r.Sent, r.Failed, r.LongestMs)
			}
		}
	}
	table("REQUESTS", got)
	for _, u := range uses {
		r := got[u.name]
		out.Requests += r.Sent
		switch {
		case u.each != nil:
			out.Broken += r.Failed
		case u.safe:
			out.FailedSafe += r.Failed
			out.LongestMs = max(out.LongestMs, r.LongestMs)
		default:
			out.FailedUnsafe += r.Failed
		}
	}
	say(g.out, "%d hosts were lost meanwhile\n\n", out.Hosts)
	var err error
	if out.HAProxy, err = g.beside(ctx, dir); err != nil {
		return err
	}
	if out.HAProxy != nil {
		table("THE SAME BEHIND HAPROXY", out.HAProxy)
	}
	if err := writeJSON(filepath.Join(g.Out, "gateway.json"), out); err != nil {
		return err
	}
	if out.FailedSafe > 0 {
		return fmt.Errorf("%d requests failed that may be repeated; see %s", out.FailedSafe, filepath.Join(g.Out, "gateway.json"))
	}
	return nil
}

// loseHosts cuts one host after the other off for a while, and returns how many.
func (g *behind) loseHosts(ctx context.Context) (n int) {
	for {
		if pause(ctx, lostEvery/2+rand.N(lostEvery)); ctx.Err() != nil {
			return n
		}
		h := g.cluster.Hosts[rand.IntN(len(g.cluster.Hosts))]
		h.Link.Set(false, false)
		pause(ctx, lostFor)
		h.Link.Set(true, true)
		n++
	}
}

// kinds are the requests that users make.
func kinds(domain string) []use {
	model := "http://model.shop.acme." + domain
	return []use{
		{name: "GET of nginx's page", safe: true, new: request(http.MethodGet, "http://web.shop.acme."+domain+"/", "")},
		{name: "POST with an Idempotency-Key", safe: true, new: request(http.MethodPost, model+"/", "hello", "Idempotency-Key", "one")},
		{name: "POST without", new: request(http.MethodPost, model+"/", "hello")},
		{name: "answer of 20 words in a second", new: request(http.MethodGet, model+"/words", ""), each: wholeStream},
	}
}
