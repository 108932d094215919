package front

import (
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

func TestChangesThatEndAGroup(t *testing.T) {
	job := func(group string, count int) *api.Job {
		return new(api.Job).AddTaskGroup(api.NewTaskGroup(group, count))
	}
	stopped := job("db", 3)
	stopped.Stop = new(true)
	for name, c := range map[string]struct {
		stored, next *api.Job
		want         bool
	}{
		"deregistered":         {job("db", 3), &api.Job{}, true},
		"stopped":              {job("db", 3), stopped, true},
		"renamed":              {job("db", 3), job("main", 3), true},
		"zero beside another":  {job("db", 3), job("db", 0).AddTaskGroup(api.NewTaskGroup("web", 1)), true},
		"fewer copies":         {job("db", 3), job("db", 2), false},
		"started":              {job("db", 0), job("db", 3), false},
		"replaced after stop":  {stopped, job("main", 1), false},
		"replaced with 0 left": {job("db", 0), job("main", 1), false},
	} {
		if got := endsGroup(c.stored, c.next); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestALocationNeedsUpgradedServers(t *testing.T) {
	for _, upgraded := range []bool{false, true} {
		f := &Front{AllTakeLocations: func() bool { return upgraded }}
		anywhere, located := f.checkLocation(&api.Job{}), f.checkLocation(new(api.Job).SetMeta(nomad.CountryMeta, "DE"))
		if anywhere != nil || (located == nil) != upgraded {
			t.Errorf("upgraded %t: got %v and %v", upgraded, anywhere, located)
		}
	}
}
