package reliability

import (
	"fmt"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// doubt makes a failed start the only recent one.
func (w *world) doubt(namespace string) {
	w.doubts = []FailedStart{{Alloc: fmt.Sprint(namespace, w.now), Namespace: namespace, Host: "h", At: w.now, IsTest: namespace == "test"}}
}

func TestH3_AFailedStartLeadsToATest(t *testing.T) {
	w := newWorld(t)
	w.doubt("acme")
	w.after(time.Second, ledger.NotQuarantined)
	if w.tests != 1 {
		t.Fatalf("got %d test tasks", w.tests)
	}
	w.test, w.event = "failed", "runc: no (code: start_failed)"
	w.doubt("test")
	if record := w.after(time.Second, ledger.Quarantined); record.LastFault != "its test task failed: runc: no" {
		t.Errorf("got %+v", record)
	}
}

func TestH3_WhichFailedTestsCount(t *testing.T) {
	for event, want := range map[string]ledger.Quarantine{
		"Exit Code: 74": ledger.Quarantined,
		nomad.TestImage + ": no space left (code: host_failed)":  ledger.Quarantined,
		nomad.TestImage + ": no such file (code: start_failed)":  ledger.NotQuarantined,
		"the operator has set no money aside (code: cannot_pay)": ledger.NotQuarantined,
		"its owner is using it (code: gpu_withheld)":             ledger.NotQuarantined,
	} {
		w := newWorld(t)
		w.test, w.event = "failed", event
		w.doubt("test") // of `joule join`
		w.after(time.Minute, ledger.NotQuarantined)
		w.after(repairWithin, want)
	}
}

func TestH3_ASupplierMayRepeatAFailedTest(t *testing.T) {
	w := newWorld(t)
	w.test = "failed"
	w.doubt("test")
	w.after(time.Minute, ledger.NotQuarantined)
	w.test = "complete"
	w.after(repairWithin, ledger.NotQuarantined)
}

func TestH3_ACustomerCannotFloodAHostWithTests(t *testing.T) {
	w := newWorld(t)
	w.test = "complete"
	for range 3 * 24 * 60 {
		w.doubt("hostile")
		if record := w.after(time.Minute, ledger.NotQuarantined); record.Faults > 0 {
			t.Fatalf("got %+v", record)
		}
	}
	if w.tests != 10 {
		t.Errorf("a failed start a minute has led to %d test tasks in three days", w.tests)
	}
}

func TestH3_AHostThatStartsTasksIsNotTested(t *testing.T) {
	w := newWorld(t)
	w.works = true
	w.doubt("acme")
	w.after(time.Second, ledger.NotQuarantined)
	if w.tests > 0 {
		t.Errorf("got %d test tasks", w.tests)
	}
}

func TestH3_WhichFailedStartsRaiseADoubt(t *testing.T) {
	for code, want := range map[string]int{"host_failed": 1, "start_failed": 1, "bad_job": 0, "cannot_pay": 0, "above_price_cap": 0} {
		if got := startsAfter(t, []string{"no (code: " + code + ")"}).Doubts(); len(got) != want {
			t.Errorf("%s: got %v", code, got)
		}
	}
}

func TestH3_AHostsWordExcusesNothing(t *testing.T) {
	for _, code := range []string{"bad_job", "gpu_withheld"} { // the task has no card
		if got := startsAfter(t, []string{"no (code: " + code + ")", ""}).Proved(); len(got) != 1 {
			t.Errorf("%s: got %v", code, got)
		}
	}
}
