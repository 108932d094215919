package gateway

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// With these headers, a client that has an API key steers its request. They name tasks as Joule-Instance does.
// No task sees them, so a task can't tell a request that checks another task's answer from any other (rule W11).
const (
	avoidHeader     = "Joule-Avoid"      // one task that gets the request only if no other runs
	onlyHeader      = "Joule-Only"       // the tasks that may get it
	neverHeader     = "Joule-Never"      // tasks that may not
	timeLimitHeader = "Joule-Time-Limit" // how long a task may take, without the time in the queue
)

var errTimeLimit = errors.New("the task didn't answer within " + timeLimitHeader)

// routing is what those headers ask for.
type routing struct {
	avoid       uint64 // 0: none
	only, never []uint64
	timeLimit   time.Duration // 0: none
}

func readRouting(h http.Header) (r routing, err error) {
	r.avoid, _ = parseLease(h.Get(avoidHeader)) // only a wish, so a wrong value is ignored
	r.only, err = readLeases(h, onlyHeader)
	if err != nil {
		return r, err
	}
	r.never, err = readLeases(h, neverHeader)
	text := h.Get(timeLimitHeader)
	if err != nil || text == "" {
		return r, err
	}
	r.timeLimit, err = time.ParseDuration(text)
	if err != nil || r.timeLimit <= 0 {
		return r, fmt.Errorf("%s: must be a time such as 30s (got %.50q)", timeLimitHeader, text)
	}
	return r, nil
}

// readLeases returns a header's leases, sorted.
func readLeases(h http.Header, name string) (leases []uint64, _ error) {
	for _, text := range headerList(h, name) {
		lease, err := parseLease(text)
		if err != nil {
			return nil, fmt.Errorf("%s: must list leases such as L12 (got %.50q)", name, text)
		}
		leases = append(leases, lease)
	}
	slices.Sort(leases)
	return leases, nil
}

func parseLease(text string) (uint64, error) {
	return strconv.ParseUint(strings.TrimPrefix(text, "L"), 10, 63)
}

func dropRoutingHeaders(h http.Header) {
	for _, name := range []string{avoidHeader, onlyHeader, neverHeader, timeLimitHeader} {
		h.Del(name)
	}
}

// allows reports whether a lease may get the request at all.
func (r *routing) allows(lease uint64) bool {
	_, listed := slices.BinarySearch(r.only, lease)
	_, barred := slices.BinarySearch(r.never, lease)
	return !barred && (listed || len(r.only) == 0)
}

// selective reports whether the request may have to wait although a task has room.
func (r *routing) selective() bool {
	return r.avoid != 0 || len(r.only) > 0 || len(r.never) > 0
}

// othersRun reports whether a task other than the avoided one could take the request; mu is held.
func (s *service) othersRun(r *routing) bool {
	return slices.ContainsFunc(s.instances, func(in *instance) bool {
		return in.lease != r.avoid && r.allows(in.lease) && in.state == joulev1.SlotState_SLOT_STATE_RUNNING && !in.surplus && !in.draining
	})
}

// unusableRoom returns the room of all tasks if a queued request may go to none of them, and otherwise 0.
// That room counts as waiting requests, because only a larger pool can serve this one. mu is held.
func (s *service) unusableRoom() uint32 {
	for _, w := range s.waiting {
		usable := func(in *instance) bool { return !in.surplus && w.allows(in.lease) }
		if len(w.never) > 0 && !slices.ContainsFunc(s.instances, usable) {
			return uint32(len(s.instances)) * s.spec.MaxConcurrency
		}
	}
	return 0
}
