package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/jobs"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Capacity is capacity.json: how a service's pool followed its users.
type Capacity struct {
	Requests int `json:"requests"`
	Failed   int `json:"failed"`
	// Errors are the first few of them.
	Errors []string `json:"errors,omitempty"`

	Jump   Jump    `json:"jump"`
	WakeMs float64 `json:"wake_ms"` // of the first request after all tasks stood by
	// Plain is the same jump where somebody runs `nomad job scale` in that moment.
	Plain Jump `json:"plain"`

	Samples []Sample `json:"samples"`
}

// Jump is what became of ten times the users.
type Jump struct {
	FirstMs float64 `json:"first_ms"` // until one more task answered
	FullMs  float64 `json:"full_ms"`  // until as many did as ever at once
	Tasks   int     `json:"tasks"`    // so many
}

// Sample is a look at the pool, once a second.
type Sample struct {
	At      float64 `json:"s"`
	Users   int     `json:"users"`
	Active  uint32  `json:"active"`
	Standby uint32  `json:"standby"`
	P99Ms   float64 `json:"p99_ms"` // of the answers since the one before; 0: there were none
}

const (
	fewUsers, manyUsers = 2, 20
	phase               = 15 * time.Second
	sampleEvery         = time.Second
	asleepWait          = time.Minute
)

// runCapacity has the users of a service become ten times as many, fewer again, none, and
// come back.
func runCapacity(ctx context.Context, o Options, out io.Writer) error {
	return onCuttable(ctx, o, out, devcluster.Config{GatewayDomain: gatewayDomain, Hosts: cuttable("")}, func(d *demo, dir, program string) error {
		return (&scaled{demo: d}).run(ctx, dir, program)
	})
}

// scaled is a run with a pool that follows its users.
type scaled struct {
	*demo
	crowd *crowd
	got   Capacity
}

func (c *scaled) run(ctx context.Context, dir, program string) error {
	if err := c.open(ctx); err != nil {
		return err
	}
	job, err := jobs.Write(jobs.CapacityFile, dir)
	if err != nil {
		return err
	}
	if err := c.command(ctx, "nomad", "job", "run", "-detach", "-var", "program="+archiveAt(program), job); err != nil {
		return err
	}
	if err := c.until(ctx, "auto", time.Minute, func(p *joulev1.Pool) bool { return p.Held == 1 && p.Ready == 1 }); err != nil {
		return err
	}
	pause(ctx, time.Until(c.up.Add(settled)))
	c.crowd = newCrowd(c.cluster.Gateway.Addr, "auto")
	defer c.crowd.set(0)
	sampling, stop := context.WithCancel(ctx)
	sampled := make(chan struct{})
	go func() { defer close(sampled); c.sample(sampling) }()
	err = c.users(ctx)
	stop()
	<-sampled
	if err == nil {
		err = c.plain(ctx)
	}
	return errors.Join(err, c.report())
}

// users come and go.
func (c *scaled) users(ctx context.Context) error {
	say(c.out, "$ # %d users, then %d, %d again, none, and one who comes back\n", fewUsers, manyUsers, fewUsers)
	c.crowd.set(fewUsers)
	pause(ctx, phase)
	jump := time.Now()
	c.crowd.set(manyUsers)
	pause(ctx, phase)
	if err := c.command(ctx, "joule", "pool", "status", "shop.auto"); err != nil {
		return err
	}
	c.got.Jump = c.crowd.jumped(jump)
	c.crowd.set(fewUsers)
	pause(ctx, phase)
	c.crowd.set(0)
	if err := c.until(ctx, "auto", asleepWait, func(p *joulev1.Pool) bool { return p.Held == 0 && p.Ready > 0 }); err != nil {
		return err
	}
	pause(ctx, 3*sampleEvery)
	back := time.Now()
	c.crowd.set(1)
	for len(c.crowd.since(back)) == 0 && ctx.Err() == nil && time.Since(back) < asleepWait {
		pause(ctx, time.Millisecond)
	}
	c.got.WakeMs = ms(time.Since(back))
	pause(ctx, 2*sampleEvery)
	c.crowd.set(0)
	return nil
}

// plain has ten times the users come to the same service whose count somebody sets.
func (c *scaled) plain(ctx context.Context) error {
	say(c.out, "$ # the same for a service with a count of its own\n")
	crowd := newCrowd(c.cluster.Gateway.Addr, "plain")
	defer crowd.set(0)
	crowd.set(fewUsers)
	pause(ctx, phase/3)
	jump := time.Now()
	crowd.set(manyUsers)
	err := c.command(ctx, "nomad", "job", "scale", "-detach", "-namespace", "acme", "shop", "plain", strconv.Itoa(c.got.Jump.Tasks))
	pause(ctx, phase)
	c.got.Plain = crowd.jumped(jump)
	return err
}

func (c *scaled) report() error {
	g := &c.got
	g.Requests, g.Failed, g.Errors = c.crowd.count()
	say(c.out, "\n%d requests, %d failed\n", g.Requests, g.Failed)
	say(c.out, "%-36s %14s %12s %6s\n", "TEN TIMES THE USERS, ANSWERS AFTER MS", "ONE MORE TASK", "ALL OF THEM", "TASKS")
	say(c.out, "%-36s %14.0f %12.0f %6d\n", "by themselves", g.Jump.FirstMs, g.Jump.FullMs, g.Jump.Tasks)
	say(c.out, "%-36s %14.0f %12.0f %6d\n", "nomad job scale in that moment", g.Plain.FirstMs, g.Plain.FullMs, g.Plain.Tasks)
	say(c.out, "the first answer after all tasks stood by: %.0f ms\n", g.WakeMs)
	err := errors.Join(writeJSON(filepath.Join(c.Out, "capacity.json"), g), os.WriteFile(filepath.Join(c.Out, "capacity.svg"), plot(g.Samples), 0o644))
	if g.Failed > 0 {
		err = errors.Join(err, fmt.Errorf("%d requests failed: %q", g.Failed, g.Errors))
	}
	return err
}

// until waits for a pool to be as wanted.
func (c *scaled) until(ctx context.Context, group string, limit time.Duration, ok func(*joulev1.Pool) bool) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		r, err := c.cluster.API.GetPool(ctx, &joulev1.GetPoolRequest{Job: "shop", Group: group})
		if err == nil && ok(r.Pool) {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("the pool of group %s isn't as it should be: %w; it is %v", group, errors.Join(ctx.Err(), err), r)
		}
		pause(ctx, 20*time.Millisecond)
	}
}

// sample looks at the pool until ctx ends.
func (c *scaled) sample(ctx context.Context) {
	began := time.Now()
	for last := began; ctx.Err() == nil; {
		pause(ctx, sampleEvery)
		r, err := c.cluster.API.GetPool(ctx, &joulev1.GetPoolRequest{Job: "shop", Group: "auto"})
		if err != nil {
			continue
		}
		now := time.Now()
		s := Sample{At: now.Sub(began).Seconds(), Users: c.crowd.size(), Active: r.Pool.Held, Standby: r.Pool.Standbys}
		var took []float64
		for _, a := range c.crowd.since(last) {
			took = append(took, ms(a.took))
		}
		if len(took) > 0 {
			s.P99Ms = gapsOf(took).P99
		}
		c.got.Samples = append(c.got.Samples, s)
		last = now
	}
}

// crowd is users of one service, who ask again as soon as they have an answer.
type crowd struct {
	url    string
	client *http.Client

	mu      sync.Mutex
	stops   []context.CancelFunc
	answers []crowdAnswer // in the order in which they came
	failed  int
	errors  []string
}

type crowdAnswer struct {
	at   time.Time
	took time.Duration
	by   string // the task's lease
}

func newCrowd(addr, group string) *crowd {
	return &crowd{url: "http://" + group + ".shop.acme." + gatewayDomain + "/work", client: &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 2 * manyUsers,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "tcp", addr)
		}}}}
}

// set has so many users.
func (c *crowd) set(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.stops) > n {
		c.stops[len(c.stops)-1]()
		c.stops = c.stops[:len(c.stops)-1]
	}
	for len(c.stops) < n {
		ctx, cancel := context.WithCancel(context.Background())
		c.stops = append(c.stops, cancel)
		go func() {
			for ctx.Err() == nil {
				c.ask()
			}
		}()
	}
}

func (c *crowd) ask() {
	u := use{new: func(ctx context.Context) (*http.Request, error) {
		return http.NewRequestWithContext(ctx, http.MethodPost, c.url, http.NoBody) // which may not be repeated
	}}
	a := crowdAnswer{}
	u.each = func(r *http.Response) error {
		a.by = r.Header.Get("Joule-Instance")
		_, err := io.Copy(io.Discard, r.Body)
		return err
	}
	began := time.Now()
	err := u.once(c.client)
	a.at = time.Now()
	a.took = a.at.Sub(began)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		c.answers = append(c.answers, a)
		return
	}
	if c.failed++; len(c.errors) < errorsKept {
		c.errors = append(c.errors, err.Error())
	}
}

func (c *crowd) size() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.stops)
}

func (c *crowd) count() (answers, failed int, errs []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.answers) + c.failed, c.failed, c.errors
}

func (c *crowd) since(t time.Time) (out []crowdAnswer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := len(c.answers) - 1; i >= 0 && c.answers[i].at.After(t); i-- {
		out = append(out, c.answers[i])
	}
	return out
}

// atOnce is the time within which all tasks that are there have answered.
const atOnce = 500 * time.Millisecond

// jumped says how those came to answer who did so after a moment, and not before.
func (c *crowd) jumped(at time.Time) (j Jump) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before, last := map[string]bool{}, map[string]time.Time{}
	for _, a := range c.answers {
		if a.at.Before(at) {
			before[a.by] = a.at.After(at.Add(-phase / 3))
			continue
		}
		if !before[a.by] && j.FirstMs == 0 {
			j.FirstMs = ms(a.at.Sub(at))
		}
		last[a.by] = a.at
		maps.DeleteFunc(last, func(_ string, t time.Time) bool { return a.at.Sub(t) > atOnce })
		if len(last) > j.Tasks {
			j.Tasks, j.FullMs = len(last), ms(a.at.Sub(at))
		}
	}
	return j
}
