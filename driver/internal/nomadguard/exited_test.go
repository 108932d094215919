package nomadguard

import (
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/joulecloud/joule/internal/testkit"
)

// withAllocation changes or reads the stored allocation "a".
func withAllocation(t *testing.T, d dirs, do func(b *bbolt.Bucket) error) {
	t.Helper()
	state := testkit.Must(openState(d.state))
	defer state.close()
	testkit.NoError(t, state.db.Update(func(tx *bbolt.Tx) error { return do(tx.Bucket(allocationsBucket).Bucket([]byte("a"))) }))
}

func TestN3_ARunThatHasExitedIsNotStartedAgain(t *testing.T) {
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
		{"service", "Started,Terminated", 0, 2, unchanged},
		{"service", "Started,Terminated", 0, 0, failed},
		{"sysbatch", "Started,Terminated", 0, 2, succeeded},
		{"service prestart", "Started,Terminated", 0, 2, succeeded},
		{"service poststop", "Started,Terminated", 0, 2, succeeded},
		{"batch prestart sidecar", "Started,Terminated", 0, 2, unchanged},
	} {
		d := dirs{state: t.TempDir()}
		writeState(t, d, []storedJob{{name: "a", state: "running"}})
		var events []taskEvent
		for name := range strings.SplitSeq(c.events, ",") {
			kind, message, _ := strings.Cut(name, ": ")
			events = append(events, taskEvent{Type: kind, Message: message, ExitCode: c.code})
		}
		withAllocation(t, d, func(b *bbolt.Bucket) error {
			a := testkit.Must(readAllocation(b))
			words := strings.Fields(c.kind)
			a.Job.Type, a.tasks()[0].RestartPolicy.Attempts = words[0], c.attempts
			if len(words) > 1 {
				a.tasks()[0].Lifecycle = &lifecycle{Hook: words[1], Sidecar: len(words) > 2}
			}
			a.Job.TaskGroups[0].Tasks = append(a.tasks(), task{Name: "not started yet"})
			testkit.NoError(t, edit(b, allocKey, func(fields map[string]any) { fields["Alloc"] = a }))
			return edit(b.Bucket(taskBucket("a")), taskStateKey, func(fields map[string]any) {
				fields["Events"], fields["Failed"] = events, events[0].Type == "Forgotten Failure"
			})
		})

		testkit.NoError(t, repairState(d, t.TempDir()))

		var got outcome
		withAllocation(t, d, func(b *bbolt.Bucket) error { return get(b.Bucket(taskBucket("a")), taskStateKey, &got) })
		if got != c.want {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
