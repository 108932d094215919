package nomad

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/runjudge"
	"github.com/joulecloud/joule/internal/startcode"
)

// StartTries is on how many hosts a task that can't start is tried.
const StartTries = runjudge.StartTries

// StartFailure returns why the driver couldn't start an allocation of which no task ever ran, and
// when. It returns "" for any other allocation.
func StartFailure(a *api.AllocationListStub) (why string, at time.Time) {
	code, why := startcode.Parse(startFailureMessage(a))
	if why == "" || code == startcode.EndedUnready {
		return "", at
	}
	return why, time.Unix(0, a.ModifyTime)
}

// StartFailureCode returns the code of the failure that StartFailure returns.
func StartFailureCode(a *api.AllocationListStub) startcode.Code {
	return startcode.Of(startFailureMessage(a))
}

func startFailureMessage(a *api.AllocationListStub) string {
	if a.ClientStatus != api.AllocClientStatusFailed {
		return ""
	}
	return runjudge.StartFailure(a)
}

// EndedUnready reports whether a driver's failure is that of a program which ran, but ended before it was ready.
func EndedUnready(why string) bool { return startcode.Of(why) == startcode.EndedUnready }

// HasStarted reports whether any task of an allocation has run.
func HasStarted(a *api.AllocationListStub) bool {
	for _, state := range a.TaskStates {
		if state != nil && !state.StartedAt.IsZero() {
			return true
		}
	}
	return false
}

// LacksBudget reports whether a start failed because the job's budget is too small.
func LacksBudget(why string) bool { return runjudge.LacksBudget(why) }

// LacksFunds reports whether a deposit may resolve a failed start.
func LacksFunds(why string) bool {
	return startcode.Of(why) == startcode.CannotPay && !LacksBudget(why)
}

// AboveCapWords are in the servers' refusal of a lease that costs more than its job's price cap.
const AboveCapWords = "the job's price cap"

// AboveCap reports whether a start failed because of the job's price cap or its max_price.
func AboveCap(why string) bool { return startcode.Of(why) == startcode.AboveCap }

// StartedSince reports whether a task has started on a node after a time.
func (c *Client) StartedSince(ctx context.Context, node string, since time.Time) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	opts := &api.QueryOptions{Namespace: api.AllNamespacesNamespace, Filter: fmt.Sprintf("NodeID == %q", node)}
	allocs, _, err := c.api.Allocations().List(opts.WithContext(ctx))
	started := slices.ContainsFunc(allocs, func(a *api.AllocationListStub) bool { return a.CreateTime > since.UnixNano() && HasStarted(a) })
	return started, callError(err, "list a node's allocations")
}
