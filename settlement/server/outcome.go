package server

import (
	"context"
	"fmt"
	"sync/atomic"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Many calls submit a command, and then read the ledger for their answer or submit another. If the leader
// is lost in between, the second step's error must not tell the caller that nothing has happened (rule P4).

type changedKey struct{}

// withChanges returns a context in which noteChange sets changed.
func withChanges(ctx context.Context) (_ context.Context, changed *atomic.Bool) {
	changed = new(atomic.Bool)
	return context.WithValue(ctx, changedKey{}, changed), changed
}

// noteChange records that the ledger has answered a command of this call.
func noteChange(ctx context.Context) {
	if changed, ok := ctx.Value(changedKey{}).(*atomic.Bool); ok {
		changed.Store(true)
	}
}

// afterChange replaces an error whose reason means that nothing has happened.
func afterChange(err error) error {
	reason, _ := classify(err)
	if reason != joulev1.ErrorReason_ERROR_REASON_NOT_LEADER && reason != joulev1.ErrorReason_ERROR_REASON_OVERLOADED {
		return err
	}
	return &refused{reason: joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, msg: fmt.Sprintf("the command has reached the ledger, but the call couldn't finish: %v", err)}
}
