package reliability

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// A failed start proves nothing, since a customer can stage it. But it is a reason to run the host's test task, in which
// no customer has a part. The host keeps its place in the market unless that test fails (rule H3).

const (
	// firstCheckPause is the least time between two such tests of a host. It doubles up to a day while the host passes them.
	firstCheckPause = 10 * time.Minute
	// repairWithin lets a supplier repeat a test of `joule join` that has failed, which a quarantine would prevent.
	repairWithin = 5 * time.Minute
)

// check is a host's last test outside a quarantine.
type check struct {
	at    time.Time
	pause time.Duration // before the next
}

// Doubts returns the recent failed starts that may be their hosts' fault, and the test tasks that have failed in any way.
func (s *Starts) Doubts() (doubts []FailedStart) {
	for _, a := range slices.Concat(s.State.FailedStarts(), s.State.FailedRuns()) {
		if time.Since(a.ModifyTime) > proofWithin {
			continue
		}
		host, _ := s.State.HostOf(a.NodeID)
		mayBeHosts := a.StartFailure != nil && a.StartFailure.Code.Fault().MayBeHosts()
		isTest := a.JobID == nomad.TestJob(host)
		if host != "" && (mayBeHosts || isTest) {
			doubts = append(doubts, FailedStart{Alloc: a.ID, Namespace: a.Namespace, Node: a.NodeID, Host: host, At: a.ModifyTime, IsTest: isTest})
		}
	}
	return doubts
}

func (j *Judge) checkHosts(ctx context.Context, now time.Time) (err error) {
	maps.DeleteFunc(j.checks, func(_ string, c check) bool { return now.Sub(c.at) > c.pause+day })
	handled := map[string]bool{}
	for _, doubt := range j.Doubts() {
		_, isChecked := j.checks[doubt.Host]
		if doubt.IsTest && !isChecked && now.Sub(doubt.At) < repairWithin && !j.handled[doubt.Alloc] {
			continue
		}
		var failure error
		if !j.handled[doubt.Alloc] {
			failure = j.checkHost(ctx, doubt, now)
		}
		handled[doubt.Alloc] = failure == nil || errors.Is(failure, nomad.ErrForbidden)
		err = errors.Join(err, failure)
	}
	j.handled = handled
	return err
}

// checkHost starts the test of a doubted host, or judges that test if it is what has failed.
func (j *Judge) checkHost(ctx context.Context, doubt FailedStart, now time.Time) error {
	var payer ledger.Customer
	var record ledger.HostRecord
	err := j.Node.ReadHere(func(l *ledger.Ledger) {
		payer, _ = l.Customer(nomad.TestCustomer)
		host, _ := l.Host(doubt.Host)
		record, _ = l.HostRecord(host.ID)
	})
	last := j.checks[doubt.Host]
	switch {
	case err != nil || payer.Namespace == "" || record.Quarantine != ledger.NotQuarantined:
		return err
	case doubt.Namespace == payer.Namespace:
		return j.judgeTest(ctx, payer.Namespace, doubt.Host)
	case now.Sub(last.at) < last.pause:
		return nil
	}
	worked, err := j.Hosts.StartedSince(ctx, doubt.Node, doubt.At)
	if err != nil || worked {
		return err
	}
	j.checks[doubt.Host] = check{at: now, pause: min(max(2*last.pause, firstCheckPause), day)}
	return j.Hosts.StartTestTask(ctx, payer.Namespace, doubt.Host)
}

// judgeTest quarantines a host whose latest test task has failed, whether the leader or `joule join` has started it.
func (j *Judge) judgeTest(ctx context.Context, namespace, host string) error {
	state, event, err := j.Hosts.TestTaskState(ctx, namespace, host)
	if err != nil || state != "failed" || isNoTest(state, event) || startcode.Of(event).Fault() == startcode.Card {
		return err
	}
	delete(j.checks, host)
	fault := &ledger.RecordFault{Host: host, Weight: startWeight, Why: oneLine("its test task failed: " + startcode.Text(event))}
	if err := j.submit(ctx, rand.Text(), fault); err != nil {
		return err
	}
	return j.setQuarantine(ctx, host, ledger.Quarantined)
}

// isNoTest reports whether a test task has shown nothing about its host, because it lacked money or its image.
func isNoTest(state, event string) bool {
	fault := startcode.Of(event).Fault()
	lacksImage := state == "failed" && fault != startcode.Host && strings.Contains(event, nomad.TestImage)
	return fault == startcode.Customer || lacksImage
}
