package startcode

import (
	"errors"
	"testing"
)

func TestParse(t *testing.T) {
	const rpc = "rpc error: code = FailedPrecondition desc = "
	for _, tt := range []struct {
		name, text string
		sent, want Code // sent is "" for an older host
	}{
		{"a code decides", "in other words than today", CannotPay, CannotPay},
		{"a registry's words don't", `pull: 503 "x" owes us, the job's price cap`, Other, Other},
		{"nor does a code inside the text", "exec: no (code: cannot_pay)", Other, Other},
		{"a newer host's code", "no", "not_yet_known", "not_yet_known"},
		{"older: funds", `customer "a" has 0.00 USD, the first 2s slice of this task needs 0.01 USD`, "", CannotPay},
		{"older: debt", `customer "a" owes 5.00 USD for a payment that was taken back`, "", CannotPay},
		{"older: budget", `job "j" has 0.00 USD left of its budget of 1.00 USD`, "", CannotPay},
		{"older: cap", `host "h" asks 2.00 USD an hour for this task, and the job's price cap is 1.00 USD`, "", AboveCap},
		{"older: max_price", `host "h" asks 2.00 USD per hour of base, the job's max_price is 1.00 USD`, "", AboveCap},
		{"older: not ready", "the task ended with exit code 1 before it was ready", "", EndedUnready},
		{"older: anything else", "no space left on device", "", Other},
	} {
		err := errors.New(tt.text)
		if tt.sent != "" {
			err = Wrap(err, tt.sent)
		}
		for _, message := range []string{err.Error(), rpc + err.Error()} {
			if code, text := Parse(message); code != tt.want || text != tt.text {
				t.Errorf("%s: %q gives %s, %q", tt.name, message, code, text)
			}
		}
	}
}

func TestOnlyNomadReportsAFailedNetwork(t *testing.T) {
	for message, want := range map[string]Code{
		noNetwork + ": plugin bridge failed":                    HostFailed,
		"rpc error: code = Unknown desc = " + noNetwork + ": x": Other, // a driver's error may quote the customer
	} {
		if got := Of(message); got != want {
			t.Errorf("%q gives %s", message, got)
		}
	}
}
