package nomadstate

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/settlement/nomad"
)

// story is a mirror of the hosts "a" and "b", whose allocations the test makes.
type story struct{ *Mirror }

func newStory() story {
	s := story{&Mirror{store: newStore()}}
	for _, host := range []string{"a", "b"} {
		s.store.indexNode(&api.NodeListStub{ID: host, Drivers: map[string]*api.DriverInfo{"joule": {Attributes: map[string]string{nomad.HostAttribute: host, "driver.joule.supplier": host}}}})
	}
	return s
}

// add puts in an allocation with one event. Its task has run unless that is the driver's failure.
func (s story) add(job nomad.JobID, host string, cards int, kind string, code startcode.Code) *Allocation {
	message, now := fmt.Sprintf("no (code: %s)", code), time.Now()
	state := &api.TaskState{Events: []*api.TaskEvent{{Type: kind, Message: message, DisplayMessage: message, Time: now.UnixNano()}}}
	if kind != api.TaskDriverFailure {
		state.StartedAt = now
	}
	n := len(s.store.byID)
	a := allocationOf(&allocationJSON{
		AllocationListStub: api.AllocationListStub{ID: fmt.Sprint(n), Namespace: job.Namespace, JobID: job.ID, NodeID: host, CreateIndex: uint64(n),
			CreateTime: now.UnixNano(), ModifyTime: now.UnixNano(), DesiredStatus: "run", ClientStatus: "failed", TaskStates: map[string]*api.TaskState{"t": state}},
		AllocatedResources: Resources{Tasks: map[string]api.AllocatedTaskResources{"t": {Devices: make([]*api.AllocatedDeviceResource, cards)}}},
	})
	s.store.indexAllocation(a)
	return a
}

var acmes, rivals = nomad.JobID{Namespace: "acme", ID: "j"}, nomad.JobID{Namespace: "rival", ID: "j"}

func TestH3_WhichStartsAreSpoiled(t *testing.T) {
	for _, c := range []struct {
		code              startcode.Code
		cards             int
		spoiled, admitted int
	}{
		{startcode.HostFailed, 0, 1, 1}, {startcode.Other, 0, 1, 0}, {startcode.BadJob, 0, 0, 0}, {startcode.AboveCap, 0, 0, 0},
		{startcode.GPUWithheld, 1, 0, 0}, {startcode.GPUWithheld, 0, 1, 0},
	} {
		s := newStory()
		s.add(acmes, "a", c.cards, api.TaskDriverFailure, c.code)
		if len(s.Spoiled("acme")) != c.spoiled || len(s.Stall().Broken) != c.admitted || len(s.Spoiled("rival")) > 0 {
			t.Errorf("%+v: got %v and %v, and for another customer %v", c, s.Spoiled("acme"), s.Stall(), s.Spoiled("rival"))
		}
	}
}

func TestH3_ASpoiledStartIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStory()
		want := func(when string, n int) {
			if got := s.Spoiled("acme"); len(got) != n {
				t.Errorf("%s: got %d spoiled starts, want %d", when, len(got), n)
			}
		}
		s.add(acmes, "a", 0, api.TaskDriverFailure, startcode.Other)
		s.add(rivals, "a", 0, api.TaskStarted, "")
		want("after another customer's start", 1)
		s.add(acmes, "a", 0, api.TaskStarted, "")
		want("after the customer's own", 0)
		s.add(acmes, "a", 0, api.TaskDriverFailure, startcode.Other)
		<-time.After(SpoiledFor)
		want("after some minutes", 0)
	})
}

func TestAFailureKeepsItsFirstImagesAndTime(t *testing.T) {
	s := newStory()
	s.store.putJob(&Job{JobID: acmes, spec: &Spec{Images: "typo"}})
	failed := *s.add(acmes, "a", 0, api.TaskDriverFailure, startcode.Other)
	s.store.putJob(&Job{JobID: acmes, spec: &Spec{Images: "fixed"}})
	first := failed.StartFailure.At
	failed.StartFailure = &StartFailure{Code: startcode.Other, At: first.Add(time.Minute)}
	s.store.indexAllocation(&failed)
	if got := s.Spoiled("acme")[0].StartFailure; got.Images != "typo" || !got.At.Equal(first) {
		t.Errorf("got %+v", got)
	}
}

func TestWhichJobsKillCards(t *testing.T) {
	for name, c := range map[string]struct {
		jobs    [2]string
		host    string // of the second task
		after   time.Duration
		code    startcode.Code
		cards   int
		killers int
	}{
		"two hosts":             {[2]string{"j", "j"}, "b", 59 * time.Minute, startcode.GPUCrashed, 1, 1},
		"two runs of a cron":    {[2]string{"j/periodic-1", "j/periodic-2"}, "b", 0, startcode.GPUCrashed, 1, 1},
		"two jobs":              {[2]string{"j", "k"}, "b", 0, startcode.GPUCrashed, 1, 0},
		"one host, in turn":     {[2]string{"j", "j"}, "a", time.Minute, startcode.GPUCrashed, 1, 1},
		"one host":              {[2]string{"j", "j"}, "a", 0, startcode.GPUCrashed, 1, 0},
		"over an hour apart":    {[2]string{"j", "j"}, "b", 61 * time.Minute, startcode.GPUCrashed, 1, 0},
		"a card that vanishes":  {[2]string{"j", "j"}, "b", 0, startcode.GPULost, 1, 0},
		"a task without a card": {[2]string{"j", "j"}, "b", 0, startcode.GPUCrashed, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newStory()
			s.add(nomad.JobID{Namespace: "acme", ID: c.jobs[0]}, "a", 1, api.TaskTerminated, startcode.GPUCrashed)
			<-time.After(c.after)
			s.add(nomad.JobID{Namespace: "acme", ID: c.jobs[1]}, c.host, c.cards, api.TaskTerminated, c.code)
			if got := s.StoppedCardKillers("acme"); len(got) != c.killers || len(got) > 0 && got[0].Job != acmes {
				t.Errorf("%s: got %v", name, got)
			}
			if failed := s.FailedRuns(); len(failed) != 1-c.cards {
				t.Errorf("%s: %d runs count against their hosts", name, len(failed))
			}
			s.store.putJob(&Job{JobID: acmes})
			if got := s.StoppedCardKillers("acme"); len(got) > 0 {
				t.Errorf("%s: a job that runs again is said to be stopped", name)
			}
		})
	}
}

func TestAJobCanKillCardsBeforeItIsReady(t *testing.T) {
	s := newStory()
	s.add(acmes, "a", 1, api.TaskDriverFailure, startcode.GPUCrashed)
	s.add(acmes, "b", 1, api.TaskDriverFailure, startcode.GPUCrashed)
	if got := s.CardKillers("acme"); len(got) != 1 {
		t.Errorf("got %v, want one job", got)
	}
}

func TestOneSupplierCannotStopAJobThatRunsElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStory()
		s.add(acmes, "b", 1, api.TaskStarted, "").ClientStatus = api.AllocClientStatusRunning
		for _, c := range []struct {
			host    string
			killers int
		}{{"a", 0}, {"a", 0}, {"a", 0}, {"b", 1}} {
			<-time.After(time.Minute)
			s.add(acmes, c.host, 1, api.TaskTerminated, startcode.GPUCrashed)
			if got := s.CardKillers("acme"); len(got) != c.killers {
				t.Errorf("after a crash on %s: got %v", c.host, got)
			}
		}
	})
}
