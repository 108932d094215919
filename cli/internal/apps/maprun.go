package apps

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/events"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/mapper"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/internal/sleep"
	"github.com/joulecloud/joule/internal/startcode"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	mapPollEvery = 2 * time.Second
	// mapLogEvery is how many polls lie between two lines of progress that don't go to a terminal.
	mapLogEvery = 5
	// mapEmptyPolls is for how many polls a pool may have no task before failed starts count.
	mapEmptyPolls = 3
	// mapFailedPolls leaves Nomad a minute to start a task on another host.
	mapFailedPolls  = 30
	mapCleanUpLimit = 30 * time.Second
	exitInterrupted = 130
)

// mapRun is one run of `joule map`: it starts the pool, shows progress, and removes the pool.
type mapRun struct {
	in      *frame.Invocation
	m       *mapper.Map
	total   int64 // -1: not known
	began   time.Time
	earlier mapper.Tally // the records of earlier runs

	d   *app.Deployment
	job *joulev1.Job // as last seen; nil: not known

	reports []leaseReport
	hosts   sync.Map // the names of those that have answered

	mu sync.Mutex // for standard error
}

func done(t mapper.Tally) int64 { return t.Succeeded + t.Failed }

func (r *mapRun) run(d *app.Deployment, s *app.Spec, pool mapper.Pool) (err error) {
	ctx, abort := context.WithCancelCause(r.in.CLI.Context)
	defer abort(nil)
	r.d, s.Name, s.Namespace = d, d.Name, d.Customer.Namespace
	if r.in.CLI.IsSet(functionFlag) {
		if err := r.prepareFunction(s, &pool); err != nil {
			return err
		}
		stopLog := r.followLog()
		defer stopLog()
	}
	plan, err := d.PlanWorkers(ctx, s)
	if err != nil {
		return err
	}
	fleet := &mapFleet{d: d, plan: plan, workers: s.Max}
	pool.Fleet, pool.Say = fleet, r.say
	if r.in.Events != nil {
		pool.Recorded = r.emitRecord
	}
	if err := r.quote(ctx, fleet, s); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.removePool()) }()
	pool.Key, err = r.newKey(ctx, d.Name)
	if err != nil {
		return err
	}
	r.in.Events.Emit(events.Submitted, events.Fields{"job": d.Name})
	r.say(fmt.Sprintf("%s: starting up to %s", d.Name, render.Count(s.Max, "worker")))
	if n := done(r.earlier); n > 0 {
		r.say(fmt.Sprintf("resuming after %s", render.Count(int(n), "input")))
	}
	var background sync.WaitGroup
	defer background.Wait()
	defer abort(nil)
	background.Go(func() {
		err := d.StartWorkers(ctx, plan, r.firstWorkers(s), func(event string) {
			if len(r.m.Hosts()) == 0 { // once workers answer, the map moves them itself
				r.say("  " + event)
			}
		})
		if err != nil && done(r.m.Tally()) == done(r.earlier) { // once workers answer, their failures are retried
			abort(fmt.Errorf("the workers don't start: %w", err))
		}
	})
	address, err := r.awaitAddress(ctx)
	if err != nil {
		return err
	}
	background.Go(func() { abort(r.watch(ctx, s.GPUs > 0)) })
	pool.URL = address + pool.URL
	pool.Gateways = r.gateways()
	if servesCalls(r.in) {
		err = r.serveCalls(ctx, s, pool)
	} else {
		err = r.m.Run(ctx, pool)
	}
	if !r.in.CLI.Bool("no-report") {
		r.reportCaught() // while Nomad still knows what the leases ran
	}
	return err
}

// firstWorkers returns how many workers to begin with. The pool can grow only once they are ready.
func (r *mapRun) firstWorkers(s *app.Spec) int {
	if !r.in.CLI.Bool("together") {
		return 1
	}
	if r.total < 0 {
		return s.Max
	}
	wanted := (int(r.total-done(r.earlier)) + s.Concurrency - 1) / s.Concurrency
	if s.Checked {
		wanted = max(wanted, mapper.SuppliersMin)
	}
	return min(wanted, s.Max)
}

// bind refuses an output that another program has begun.
func (r *mapRun) bind(s *app.Spec, path string) error {
	program, err := pinProgram(r.in, s, path, r.m.Image())
	if err != nil && r.in.CLI.Err() != nil {
		return frame.Failf(exitInterrupted, "", "interrupted")
	}
	if err != nil {
		return err
	}
	known, err := r.m.Bind(program)
	if err != nil {
		return frame.Invalid(err)
	}
	if !known {
		r.say("--output: its first records don't say which image and command made them, so a change of those can't be noticed")
	}
	return nil
}

// quote shows the price. It refuses a checked map for which too few suppliers have room.
func (r *mapRun) quote(ctx context.Context, f *mapFleet, s *app.Spec) error {
	need := 1
	if s.Checked {
		need = mapper.SuppliersMin
	}
	best, err := f.bestSuppliers(ctx, need)
	switch {
	case !s.Checked && len(best) == 0: // Nomad has found room, so the map can do without a price
		return nil
	case err != nil:
		return err
	case len(best) < need:
		return frame.Failf(frame.ExitUnavailable, "allow higher prices (--max-hourly) or more suppliers, or ask for less",
			"--check: needs room on the hosts of %d suppliers (got %d)", need, len(best))
	}
	emitPrice(r.in, best[0])
	price := render.RoundedUp(float64(best[0].PriceNusdPerHour))
	if last := render.RoundedUp(float64(best[need-1].PriceNusdPerHour)); last != price {
		price += " to " + last
	}
	text := fmt.Sprintf("price: about %s USD an hour for each busy worker", price)
	if s.MaxHourly != "" && s.MaxHourly != nomad.NoPriceCap {
		text += fmt.Sprintf(", capped at %s (--max-hourly)", s.MaxHourly)
	}
	r.say(text)
	return nil
}

// newKey replaces a key that only this pool accepts.
func (r *mapRun) newKey(ctx context.Context, name string) (string, error) {
	if err := r.revokeKey(ctx, name); err != nil {
		return "", err
	}
	resp, err := frame.Call(r.in, frame.Client.CreateApiKey, &joulev1.CreateApiKeyRequest{Customer: r.d.Customer.Name, Name: name, Job: r.d.Name})
	return resp.GetSecret(), err
}

func (r *mapRun) revokeKey(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, r.in.Timeout)
	defer cancel()
	_, err := r.in.Client.RevokeApiKey(ctx, &joulev1.RevokeApiKeyRequest{Customer: r.d.Customer.Name, Name: name})
	if frame.ExitCode(err) == frame.ExitNotFound {
		return nil
	}
	return err
}

// poll updates r.job, and reports whether that worked.
func (r *mapRun) poll(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, r.in.Timeout)
	defer cancel()
	resp, err := r.in.Client.GetJob(ctx, &joulev1.GetJobRequest{Customer: r.d.Customer.Name, Job: r.d.Name})
	if err == nil {
		r.job = resp.Job
	}
	return err == nil
}

func (r *mapRun) awaitAddress(ctx context.Context) (string, error) {
	const limit = time.Minute
	for began := time.Now(); sleep.For(ctx, 200*time.Millisecond); {
		if r.poll(ctx) && len(r.job.Urls) > 0 {
			return strings.TrimSuffix(r.job.Urls[len(r.job.Urls)-1], "/"), nil
		}
		if time.Since(began) > limit {
			return "", frame.Failf(frame.ExitUnavailable, "ask the operator", "the workers have no address after %v: no gateway seems to be connected", limit)
		}
	}
	return "", context.Cause(ctx)
}

// gateways returns none if the servers don't answer. The map then depends on DNS.
func (r *mapRun) gateways() (addresses []string) {
	resp, _ := frame.Call(r.in, frame.Client.ListServices, &joulev1.ListServicesRequest{Customer: r.d.Customer.Name})
	for _, g := range resp.GetGateways() {
		addresses = append(addresses, g.Address)
	}
	return addresses
}

// watch shows progress until ctx ends. It returns an error if no worker can start any more, as when the budget is spent.
func (r *mapRun) watch(ctx context.Context, watchesGPUs bool) error {
	terminal := frame.IsTerminal(r.in.Deps.Err)
	if terminal {
		defer r.write("\r\x1b[K")
	}
	last, lastAt, progressed := done(r.m.Tally()), time.Now(), r.began
	rate, empty, failed := 0.0, 0, 0
	for polls := 1; sleep.For(ctx, mapPollEvery); polls++ {
		known := r.poll(ctx)
		tally := r.m.Tally()
		if done(tally) > last {
			progressed = time.Now()
		}
		weight := max(1/float64(polls), 0.2) // a moving average over about five polls
		rate += weight * (float64(max(done(tally)-last, 0))/time.Since(lastAt).Seconds() - rate)
		last, lastAt = done(tally), time.Now()
		switch {
		case r.in.Events != nil:
			r.emitProgress(tally, rate)
		case terminal:
			r.write("\r\x1b[K" + r.progress(tally, rate))
		case polls%mapLogEvery == 0:
			r.say(r.progress(tally, rate))
		}
		if watchesGPUs && polls%mapLogEvery == 0 && r.d.Nomad.HadIdleGPU(ctx, r.d.Name) {
			watchesGPUs = false
			r.say(hostapi.EventGPUIdle.Text(""))
		}
		empty++
		if !known || r.job.OpenLeases > 0 {
			empty, failed = 0, 0
		}
		if empty < mapEmptyPolls {
			continue
		}
		why, _ := r.d.Nomad.StartFailure(ctx, r.d.Name, progressed.Add(-2*mapPollEvery)) // the next poll asks again
		if why != "" {
			failed++
		}
		lacksMoney := startcode.Of(why) == startcode.CannotPay // why has no code, but the ledger's words never change
		if failed > mapFailedPolls || lacksMoney {
			return fmt.Errorf("no worker can start: %s", why)
		}
	}
	return nil
}

func (r *mapRun) emitRecord(host string, record json.RawMessage) {
	_, known := r.hosts.LoadOrStore(host, true)
	if !known && host != "" {
		r.in.Events.Emit(events.Placement, events.Fields{"host": host})
	}
	r.in.Events.Emit(events.Record, events.Fields{"record": record})
}

func (r *mapRun) emitProgress(t mapper.Tally, rate float64) {
	failed := t.Failed + r.m.HeldFailures()
	fields := events.Fields{"done": t.Succeeded + failed, "failed": failed, "total": nil, "per_second": rate,
		"workers": r.job.GetOpenLeases(), "charged_nusd": r.job.GetChargedNusd(), "text": r.progress(t, rate)}
	if r.total >= 0 {
		fields["total"] = r.total
	}
	r.in.Events.Emit(events.Progress, fields)
}

func (r *mapRun) progress(t mapper.Tally, rate float64) string {
	t.Failed += r.m.HeldFailures()
	text := fmt.Sprint(done(t))
	if r.total >= 0 {
		text += fmt.Sprint(" of ", r.total)
	}
	text += fmt.Sprintf(" done, %d failed, %.1f/s, %s, %s USD", t.Failed, rate, render.Count(int(r.job.GetOpenLeases()), "worker"), render.RoundedUp(float64(r.job.GetChargedNusd())))
	if t.Redo > 0 {
		text += fmt.Sprintf(", %d to do again", t.Redo)
	}
	const slowest = 0.001 // inputs a second
	if r.total >= 0 && rate > slowest {
		text += ", " + durations.Rough(time.Duration(min(float64(r.total-done(t))/rate, 1e9)*float64(time.Second))) + " left"
	}
	return text
}

func (r *mapRun) write(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, _ = io.WriteString(r.in.Deps.Err, text)
}

func (r *mapRun) say(text string) {
	if frame.IsTerminal(r.in.Deps.Err) {
		r.write("\r\x1b[K")
	}
	r.write(output.Clean(text) + "\n")
}

// removePool stops the workers and revokes their key, also after Ctrl-C. It waits for their final charges.
func (r *mapRun) removePool() error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.in.CLI.Context), mapCleanUpLimit)
	defer cancel()
	err := r.d.Nomad.Stop(ctx, r.d.Name, true)
	if frame.ExitCode(err) == frame.ExitNotFound {
		err = nil
	}
	err = errors.Join(err, r.revokeKey(ctx, r.d.Name))
	if err != nil {
		return fmt.Errorf("%s wasn't removed, but scales to zero by itself: %w", r.d.Name, err)
	}
	for r.poll(ctx) && r.job.OpenLeases > 0 {
		sleep.For(ctx, 200*time.Millisecond)
	}
	return nil
}
