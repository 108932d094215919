package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/demo"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// report is wan.json.
type report struct {
	RoundTripMs    float64 `json:"round_trip_ms"`
	ServersApartMs float64 `json:"servers_apart_ms"`
	LossPercent    float64 `json:"loss_percent"`  // as measured on the lines
	SlotLeaseMs    []int64 `json:"slot_lease_ms"` // that each member's host asks for

	QuietSeconds     float64 `json:"quiet_seconds"`
	WrongSuspensions int     `json:"wrong_suspensions"`
	WrongFreezes     int     `json:"wrong_freezes"`
	Posts            int     `json:"posts"`
	FailedPosts      int     `json:"failed_posts"`

	// From the cut of the holder's line, in ascending order.
	RunsMs     []float64 `json:"standby_runs_ms"`
	AnsweredMs []float64 `json:"user_answered_ms"`
}

const (
	postEvery = 200 * time.Millisecond
	settle    = 3 * time.Second // for a host that was cut off to connect again
)

func (s *scenario) measure(ctx context.Context) error {
	demo.Sleep(ctx, demo.ServerWarmUp) // the hosts measure their new lines meanwhile
	r := &report{RoundTripMs: demo.Ms(roundTrip), ServersApartMs: demo.Ms(s.opts.serversApart), QuietSeconds: s.opts.quiet.Seconds()}
	if err := s.measureQuiet(ctx, r); err != nil {
		return err
	}
	demo.Printf(s.Stdout, "%.2f %% of the packets were lost; slot leases in ms: %v\n", r.LossPercent, r.SlotLeaseMs)
	demo.Printf(s.Stdout, "wrong suspensions: %d; wrong freezes: %d; failed POSTs: %d of %d\n\n", r.WrongSuspensions, r.WrongFreezes, r.FailedPosts, r.Posts)
	if err := s.Command(ctx, "joule", "status"); err != nil {
		demo.Printf(s.Stdout, "%v\n", err)
	}
	for i := range s.Failovers {
		if err := s.measureFailover(ctx, groups[i%len(groups)], r); err != nil {
			return fmt.Errorf("failover %d: %w", i+1, err)
		}
	}
	slices.Sort(r.RunsMs)
	slices.Sort(r.AnsweredMs)
	var errs []error
	if n := len(r.RunsMs); n > 0 {
		demo.Printf(s.Stdout, "the standby runs after %.0f ms (median), at most %.0f; a user has its answer after %.0f, at most %.0f\n",
			r.RunsMs[n/2], r.RunsMs[n-1], r.AnsweredMs[n/2], r.AnsweredMs[n-1])
		if r.RunsMs[n-1] > demo.Ms(s.opts.failoverMax) {
			errs = append(errs, fmt.Errorf("a failover took more than %s", s.opts.failoverMax))
		}
	}
	if r.WrongSuspensions+r.WrongFreezes+r.FailedPosts > 0 {
		errs = append(errs, errors.New("nothing may be suspended, be frozen or fail while nothing is broken"))
	}
	return errors.Join(append(errs, demo.WriteJSON(filepath.Join(s.Out, "wan.json"), r))...)
}

// measureQuiet sends POSTs, which a gateway doesn't repeat, and counts what went wrong meanwhile.
func (s *scenario) measureQuiet(ctx context.Context, r *report) error {
	demo.Printf(s.Stdout, "$ # users post for %s, and nothing is broken\n", s.opts.quiet)
	began := time.Now()
	var mu sync.Mutex
	var users sync.WaitGroup
	for _, group := range groups {
		users.Go(func() {
			for ctx.Err() == nil && time.Since(began) < s.opts.quiet {
				_, err := s.request(ctx, http.MethodPost, group)
				mu.Lock()
				r.Posts++
				if err != nil {
					r.FailedPosts++
					demo.Printf(s.Stdout, "%s: %v\n", time.Now().Format(time.TimeOnly), err)
				}
				mu.Unlock()
				demo.Sleep(ctx, postEvery)
			}
		})
	}
	users.Wait()
	var dropped, passed int64
	for _, l := range s.lines {
		dropped, passed = dropped+l.Dropped.Load(), passed+l.Passed.Load()
	}
	r.LossPercent = 100 * float64(dropped) / float64(dropped+passed)
	for _, group := range groups {
		pool, err := s.pool(ctx, group)
		if err != nil {
			return err
		}
		for _, m := range pool.Members {
			r.SlotLeaseMs = append(r.SlotLeaseMs, m.TermMs)
		}
	}
	return errors.Join(s.countSuspensions(ctx, began, r), s.countFreezes(ctx, began, r))
}

// countSuspensions counts the journal's suspensions since a time.
func (s *scenario) countSuspensions(ctx context.Context, since time.Time, r *report) error {
	list, err := s.Cluster.API.ListLeases(ctx, &joulev1.ListLeasesRequest{Customer: "acme"})
	if err != nil {
		return err
	}
	for _, lease := range list.Leases {
		ask := &joulev1.ExplainLeaseRequest{LeaseId: lease.Id, PageSize: 1000}
		for more := true; more; {
			page, err := s.Cluster.API.ExplainLease(ctx, ask)
			if err != nil {
				return err
			}
			for _, e := range page.Entries {
				ask.AfterSeq = e.Seq
				if e.Kind == "slot suspended" && e.UnixMs >= since.UnixMilli() {
					r.WrongSuspensions++
					demo.Printf(s.Stdout, "%s: L%d was suspended\n", time.UnixMilli(e.UnixMs).Format(time.TimeOnly), lease.Id)
				}
			}
			more = page.More
		}
	}
	return nil
}

// countFreezes counts the task events that say that a strict task was thawed under the same
// epoch. Nomad keeps a task's last ten events.
func (s *scenario) countFreezes(ctx context.Context, since time.Time, r *report) error {
	allocs, _, err := s.Cluster.NomadAPI.Jobs().Allocations(job, false, (&api.QueryOptions{Namespace: "acme"}).WithContext(ctx))
	for _, a := range allocs {
		for _, task := range a.TaskStates {
			for _, e := range task.Events {
				if e.Time >= since.UnixNano() && strings.Contains(e.DisplayMessage, "runs again") {
					r.WrongFreezes++
					demo.Printf(s.Stdout, "%s: the task on %s was frozen\n", time.Unix(0, e.Time).Format(time.TimeOnly), a.NodeName)
				}
			}
		}
	}
	return err
}

// measureFailover cuts off the host that holds a group's slot, until a standby answers.
func (s *scenario) measureFailover(ctx context.Context, group string, r *report) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	demo.Sleep(ctx, settle+rand.N(time.Second))
	if err := s.awaitFullPools(ctx); err != nil {
		return err
	}
	holder, err := s.request(ctx, http.MethodGet, group)
	if err != nil {
		return err
	}
	pool, err := s.pool(ctx, group)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(pool.Members, func(m *joulev1.PoolMember) bool { return m.Allocation == holder.AllocID })
	if i < 0 {
		return fmt.Errorf("%s answers, and is no member of the pool", holder.AllocID)
	}
	host, term := pool.Members[i].Host, pool.Members[i].TermMs
	s.lines[host].Cut.Store(true)
	defer s.lines[host].Cut.Store(false)
	cut := time.Now()
	successor, err := s.request(ctx, http.MethodGet, group) // the gateway repeats it on the standby
	if err != nil {
		return err
	}
	answered := time.Since(cut)
	pool, err = s.pool(ctx, group)
	if err != nil {
		return err
	}
	if len(pool.Moves) == 0 {
		return errors.New("the leader knows of no move")
	}
	move := pool.Moves[len(pool.Moves)-1]
	runs := time.UnixMicro(successor.WokeUs).Sub(cut)
	r.RunsMs, r.AnsweredMs = append(r.RunsMs, demo.Ms(runs)), append(r.AnsweredMs, demo.Ms(answered))
	demo.Printf(s.Stdout, "%-8s %s, with a slot lease of %d ms, is cut off: suspended after %.0f ms, moved after %.0f, runs after %.0f, answers after %.0f\n", group, host, term,
		demo.Ms(time.UnixMicro(move.SuspendedUs).Sub(cut)), demo.Ms(time.UnixMicro(move.ActivatedUs).Sub(cut)), demo.Ms(runs), demo.Ms(answered))
	return nil
}

// request sends a request through the gateway.
func (s *scenario) request(ctx context.Context, method, group string) (answer demo.Answer, err error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+s.Cluster.Gateway.Addr+"/", nil)
	if err != nil {
		return answer, err
	}
	req.Host = group + "." + job + ".acme." + domain
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return answer, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body)
		return answer, fmt.Errorf("%s: %s", resp.Status, strings.TrimSpace(string(text)))
	}
	err = json.NewDecoder(resp.Body).Decode(&answer)
	return answer, err
}
