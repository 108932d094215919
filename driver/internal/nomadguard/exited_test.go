package nomadguard

import (
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestARunThatHasExitedIsNotStartedAgain(t *testing.T) {
	type outcome struct {
		State  string
		Failed bool
	}
	succeeded, failed, unchanged := outcome{"dead", false}, outcome{"dead", true}, outcome{"running", false}
	for _, c := range []struct {
		kind, events   string
		code, attempts int
		want           outcome
	}{
		{"batch", "Started,Terminated", 0, 3, succeeded},
		{"batch", "Driver,Terminated,Driver", 0, 0, succeeded},
		{"batch", "Started,Terminated", 137, 0, failed},
		{"batch", "Started,Terminated: task not found", 0, 0, failed},
		{"batch", "Forgotten Failure,Terminated", 0, 0, failed},
		{"batch", "Started,Terminated", 1, 3, unchanged},
		{"batch", "Started,Terminated,Restarting,Started", 0, 0, unchanged},
		{"batch", "Started,Restart Signaled,Terminated", 0, 0, unchanged},
		{"batch", "Started,Killing,Terminated", 0, 0, unchanged},
		{"batch", "Driver", 0, 0, unchanged},
		{"service", "Started,Terminated", 0, 0, unchanged},
	} {
		d := dirs{state: t.TempDir()}
		writeState(t, d, []storedJob{{name: "a", state: "running"}})
		withAllocation := func(do func(b *bbolt.Bucket) error) {
			state := testkit.Must(openState(d.state))
			defer state.close()
			testkit.NoError(t, state.db.Update(func(tx *bbolt.Tx) error { return do(tx.Bucket(allocationsBucket).Bucket([]byte("a"))) }))
		}
		var events []taskEvent
		for name := range strings.SplitSeq(c.events, ",") {
			kind, message, _ := strings.Cut(name, ": ")
			events = append(events, taskEvent{Type: kind, Message: message, ExitCode: c.code})
		}
		withAllocation(func(b *bbolt.Bucket) error {
			a := testkit.Must(readAllocation(b))
			a.Job.Type, a.tasks()[0].RestartPolicy.Attempts = c.kind, c.attempts
			testkit.NoError(t, edit(b, allocKey, func(fields map[string]any) { fields["Alloc"] = a }))
			return edit(b.Bucket(taskBucket("a")), taskStateKey, func(fields map[string]any) {
				fields["Events"], fields["Failed"] = events, events[0].Type == "Forgotten Failure"
			})
		})

		testkit.NoError(t, finishExitedRuns(d))

		var got outcome
		withAllocation(func(b *bbolt.Bucket) error { return get(b.Bucket(taskBucket("a")), taskStateKey, &got) })
		if got != c.want {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
