package postgres

import (
	"testing"

	"github.com/hashicorp/nomad/api"
)

func TestOtherJobsAreNoDatabases(t *testing.T) {
	for _, c := range []struct {
		group, task string
		want        bool
	}{{"db", Task, true}, {"db", "main", false}, {"main", Task, false}} {
		job := new(api.Job).AddTaskGroup(api.NewTaskGroup(c.group, 1).AddTask(api.NewTask(c.task, "joule")))
		if got := memberTask(job) != nil; got != c.want {
			t.Errorf("group %s with task %s: got %v, want %v", c.group, c.task, got, c.want)
		}
	}
}
