package command

import (
	"errors"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/receipt/pinned"
)

// pinReceiptKeys pins the keys of the cluster's log of receipts for a new login. A login never fails
// for that: with an older or a busy server, the first receipt pins them.
func pinReceiptKeys(in *frame.Invocation) {
	log, err := in.ReceiptLog()
	if err != nil {
		in.Hint("the keys for receipts aren't pinned: %v", err)
		return
	}
	state, err := log.State()
	if err != nil {
		return
	}
	_, err = log.Pin(state, func() (*receipt.Policy, error) {
		policy, err := log.Log.Advance(state)
		if errors.Is(err, pinned.ErrNewLog) || errors.Is(err, receipt.ErrUnsigned) {
			in.Hint("this login replaces the pinned keys for receipts: %v", err)
			return log.Repin(state)
		}
		return policy, err
	})
	if err != nil {
		in.Hint("WARNING: %v", err)
	}
}
