package server

import (
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

func TestHostsHearOfAnOperatorOnlyIfOneHasActed(t *testing.T) {
	for _, reason := range []ledger.CloseReason{ledger.CloseFinished, ledger.CloseNotRun, ledger.CloseHostLost, ledger.CloseUnwanted, ledger.CloseOperator} {
		got := stopReason(ledger.New(), 1, reason)
		if (got == joulev1.StopReason_STOP_REASON_OPERATOR) != (reason == ledger.CloseOperator) {
			t.Errorf("close reason %d: got %v", reason, got)
		}
	}
}

// Programs know five reasons.
func TestAnUnwantedTaskShowsAsFinished(t *testing.T) {
	if got := closeReasonName(ledger.CloseUnwanted); got != "finished" {
		t.Errorf("got %q", got)
	}
}
