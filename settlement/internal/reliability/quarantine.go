package reliability

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// quarantineStarts is how many starts in a row a host may fail before its quarantine.
	quarantineStarts = 3
	// quarantineFaults is the weight of faults from which each outage begins a quarantine.
	quarantineFaults = 5 * ledger.WholeFault
	// firstQuarantine doubles with each failed trial, up to a day.
	firstQuarantine = time.Minute
	// trialMax is how long a test task may take.
	trialMax = 10 * time.Minute
)

// Hosts is Nomad's part in a quarantine.
type Hosts interface {
	// StartedSince reports whether a task has started on a node after a time.
	StartedSince(ctx context.Context, node string, since time.Time) (bool, error)
	StartTestTask(ctx context.Context, namespace, host string) error
	// TestTaskState returns "none", "pending", "failed" or "complete", and the last event.
	TestTaskState(ctx context.Context, namespace, host string) (state, event string, err error)
}

// judgeStarts quarantines a host if no task has started there since the first of its last failed starts.
func (j *Judge) judgeStarts(ctx context.Context, failed []FailedStart) error {
	if len(failed) < quarantineStarts {
		return nil
	}
	first := failed[len(failed)-quarantineStarts]
	var record ledger.HostRecord
	err := j.Node.ReadHere(func(l *ledger.Ledger) {
		host, _ := l.Host(first.Host)
		record, _ = l.HostRecord(host.ID)
	})
	if err != nil || first.At.UnixMilli() < int64(record.QuarantinedAt) { // the last quarantine was for that one
		return err
	}
	worked, err := j.Hosts.StartedSince(ctx, first.Node, first.At)
	if err != nil || worked {
		return err
	}
	return j.setQuarantine(ctx, first.Host, ledger.Quarantined)
}

func (j *Judge) setQuarantine(ctx context.Context, host string, state ledger.Quarantine) error {
	news := map[ledger.Quarantine]string{ledger.Quarantined: "a host is quarantined", ledger.OnTrial: "a quarantined host gets a test task",
		ledger.NotQuarantined: "a host's quarantine has ended"}
	err := j.submit(ctx, rand.Text(), &ledger.SetQuarantine{Host: host, State: state})
	if err == nil {
		j.Log.InfoContext(ctx, news[state], "host", host)
	}
	return err
}

// TrialAt returns when a quarantined host gets its test task.
func TrialAt(r *ledger.HostRecord) time.Time {
	doublings := min(max(r.Quarantines, 1)-1, 16)
	return time.UnixMilli(int64(r.QuarantinedAt)).Add(min(firstQuarantine<<doublings, day))
}

// suspect is a host that is quarantined or on trial.
type suspect struct {
	name   string
	record ledger.HostRecord
}

func (j *Judge) runTrials(ctx context.Context, now time.Time) error {
	var suspects []suspect
	var payer ledger.Customer
	err := j.Node.ReadHere(func(l *ledger.Ledger) {
		payer, _ = l.Customer(nomad.TestCustomer)
		for _, record := range l.QuarantinedHosts() {
			if host, _ := l.HostByID(record.Host); !host.Retired {
				suspects = append(suspects, suspect{host.Name, record})
			}
		}
	})
	for _, s := range suspects {
		next := s.record.Quarantine
		var trouble error
		switch {
		case next == ledger.Quarantined && now.After(TrialAt(&s.record)):
			next = ledger.OnTrial
			delete(j.tested, s.record.Host)
		case next == ledger.OnTrial:
			next, trouble = j.try(ctx, &s, payer.Namespace, now)
		}
		if next != s.record.Quarantine {
			trouble = j.setQuarantine(ctx, s.name, next)
		}
		err = errors.Join(err, trouble)
	}
	return err
}

// try starts a host's test task, or looks at it, and returns the host's next state. Where the servers can't
// submit a test, the quarantine just ends.
func (j *Judge) try(ctx context.Context, s *suspect, namespace string, now time.Time) (ledger.Quarantine, error) {
	if namespace == "" {
		return ledger.NotQuarantined, nil
	}
	if !j.tested[s.record.Host] {
		err := j.Hosts.StartTestTask(ctx, namespace, s.name)
		if errors.Is(err, nomad.ErrForbidden) {
			return ledger.NotQuarantined, nil
		}
		j.tested[s.record.Host] = err == nil
		return ledger.OnTrial, err
	}
	state, event, err := j.Hosts.TestTaskState(ctx, namespace, s.name)
	noTest := isNoTest(state, event)
	onTrialFor := now.Sub(time.UnixMilli(int64(s.record.QuarantinedAt)))
	switch {
	case err != nil:
		return ledger.OnTrial, err
	case state == "complete", noTest && onTrialFor > day:
		return ledger.NotQuarantined, nil
	case noTest: // that may be true, since only `joule join` installs the test image, but it is the host's word
		return ledger.OnTrial, nil
	case state == "failed", onTrialFor > trialMax:
		return ledger.Quarantined, nil
	}
	return ledger.OnTrial, nil
}
