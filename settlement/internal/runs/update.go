package runs

import (
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/runjudge"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// The bounds of a record.
const (
	attemptsMax     = 40
	detailBytesMax  = 300
	commandBytesMax = 4 << 10
)

// update applies an observation to a run. It reports whether the run is settled, and whether its job must be submitted again.
func update(l *ledger.Ledger, namespace string, run *joulev1.Run, o *observation, now time.Time) (settled, resubmit bool) {
	facts := runjudge.Facts{Job: runjudge.StateOf(o.job), Unplaced: o.unplaced, Now: now, LeaseCauses: map[string]string{}}
	if o.isRefused || facts.Job == runjudge.Dead && isForgotten(run, o, now) {
		facts.Job = runjudge.Abandoned
	}
	if o.spec != nil {
		describe(run, o.spec)
		needs := nomad.NeedsOfRun(o.spec)
		facts.TimeLimit, facts.UsesBucket, facts.Detached = needs.TimeLimit, needs.UsesBucket, o.spec.Meta[nomad.DetachedMeta] != ""
		facts.ReadsStdin, facts.StopIdle = needs.ReadsStdin, needs.StopIdle
	}
	for _, a := range o.allocs {
		facts.Allocs = append(facts.Allocs, a.AllocationListStub)
		if a.job != nil {
			run.Attempts = append(run.Attempts, &joulev1.RunAttempt{AllocId: a.ID, Host: cut(a.NodeName, 64), Retry: retriesOf(a.job)})
		}
	}
	if o.job != nil && facts.Job == runjudge.Withdrawn && len(o.allocs) == 0 {
		recallAttempts(l, namespace, run)
	}
	findLeases(l, namespace, run)
	for _, attempt := range run.Attempts {
		facts.LeaseCauses[attempt.AllocId] = causeInLedger(l, attempt)
		if o.report != nil && o.report.Alloc == attempt.AllocId {
			o.report.addTo(attempt, now)
		}
	}
	verdict := runjudge.Judge(run, facts)
	shorten(run)
	o.hasLease = !updateCharges(l, run)
	return !o.hasLease && run.HasEnded(), verdict.Resubmit && facts.Detached
}

// isForgotten reports whether a run has no record, and ended so long ago that its customer expects no further attempt.
func isForgotten(run *joulev1.Run, o *observation, now time.Time) bool {
	const expectedFor = 10 * time.Minute
	return run.State == "" && len(o.allocs) > 0 && now.Sub(time.Unix(0, o.allocs[len(o.allocs)-1].ModifyTime)) > expectedFor
}

// causeInLedger says why the servers have stopped an attempt's task; "" if they haven't.
func causeInLedger(l *ledger.Ledger, attempt *joulev1.RunAttempt) string {
	lease, _ := l.Lease(ledger.LeaseID(attempt.LeaseId))
	lackedFunds := lease.StopAsked == ledger.CloseFunds || lease.Reason == ledger.CloseFunds
	switch {
	case lackedFunds && l.OutOfBudget(lease.ID):
		return joulev1.RunCauseBudget
	case lackedFunds:
		return joulev1.RunCauseNoMoney
	case lease.StopAsked == ledger.CloseOperator, lease.Reason == ledger.CloseOperator:
		return joulev1.RunCauseStopped
	case lease.Reason == ledger.CloseHostLost:
		return joulev1.RunCauseHostLost
	}
	return ""
}

// shorten makes a record fit its variable, whatever its hosts have said. The newest attempts keep the most text.
func shorten(run *joulev1.Run) {
	const detailedAttempts, shortBytes = 3, 40
	run.Attempts = run.Attempts[max(len(run.Attempts)-attemptsMax, 0):]
	run.Detail = cut(run.Detail, detailBytesMax)
	if run.Files != nil {
		run.Files.Detail = cut(run.Files.Detail, detailBytesMax)
	}
	for i, attempt := range run.Attempts {
		bytes := detailBytesMax
		if attempt.Files != nil && i < len(run.Attempts)-detailedAttempts {
			bytes = shortBytes
		}
		attempt.Detail = cut(attempt.Detail, bytes)
		if attempt.Files != nil {
			attempt.Files.Detail = cut(attempt.Files.Detail, bytes)
		}
	}
}

// cut shortens a text to so many bytes in JSON, where some characters take up to six.
func cut(text string, bytes int) string {
	for i, c := range text {
		bytes -= utf8.RuneLen(c)
		if c < ' ' || c == '"' || c == '\\' {
			bytes -= len(`u0000`)
		}
		if bytes < 0 {
			return text[:i]
		}
	}
	return text
}

func retriesOf(job *api.Job) uint32 {
	n, _ := strconv.ParseUint(job.Meta[nomad.RetriesMeta], 10, 32) // without it, there was none
	return uint32(n)
}

// describe fills in what a job says of its run.
func describe(run *joulev1.Run, job *api.Job) {
	const submitterBytesMax = 128
	run.Label, run.Retries = nomad.LabelOf(run.Name), max(run.Retries, retriesOf(job))
	if run.SubmittedUnixMs == 0 {
		run.SubmittedUnixMs = runjudge.SubmittedAt(job).UnixMilli()
	}
	run.Submitter = cut(job.Meta[runjudge.SubmitterMeta], submitterBytesMax)
	image, command := nomad.CommandOf(job.TaskGroups[0].Tasks[0]) // Nomad accepts no job without a task
	run.Image, run.Command = cut(nomad.ArgText(image), detailBytesMax), nil
	room := commandBytesMax
	for _, word := range command {
		if room <= 0 {
			break
		}
		word = cut(nomad.ArgText(word), room)
		run.Command = append(run.Command, word)
		room -= len(strconv.Quote(word)) + len(", ")
	}
}

// recallAttempts adds the attempts that only the ledger knows. A restore of Nomad's state has dropped their allocations.
func recallAttempts(l *ledger.Ledger, namespace string, run *joulev1.Run) {
	customer, _ := l.CustomerOfNamespace(namespace)
	job, _ := l.JobByName(customer.ID, run.Name)
	known := len(run.Attempts)
	for id := job.Last; id != 0 && len(run.Attempts) < attemptsMax; id = l.PreviousOfJob(id) {
		lease, _ := l.Lease(id)
		isKnown := slices.ContainsFunc(run.Attempts, func(a *joulev1.RunAttempt) bool { return a.AllocId == lease.Alloc })
		if isKnown || int64(lease.Opened) < run.SubmittedUnixMs {
			return
		}
		attempt := &joulev1.RunAttempt{AllocId: lease.Alloc, StartedUnixMs: int64(lease.Opened), Retry: run.Retries}
		run.Attempts = slices.Insert(run.Attempts, known, attempt)
	}
}

// findLeases gives the attempts their leases.
func findLeases(l *ledger.Ledger, namespace string, run *joulev1.Run) {
	const leasesMax = 10 * attemptsMax // later runs may have had the same name
	customer, _ := l.CustomerOfNamespace(namespace)
	job, _ := l.JobByName(customer.ID, run.Name)
	for id, n := job.Last, 0; id != 0 && n < leasesMax; id, n = l.PreviousOfJob(id), n+1 {
		lease, _ := l.Lease(id)
		i := slices.IndexFunc(run.Attempts, func(a *joulev1.RunAttempt) bool { return a.AllocId == lease.Alloc })
		if i < 0 || run.Attempts[i].LeaseId != 0 {
			continue
		}
		host, _ := l.HostByID(lease.Host)
		supplier, _ := l.SupplierByID(lease.Supplier)
		attempt := run.Attempts[i]
		attempt.LeaseId, attempt.Host, attempt.Supplier = uint64(id), host.Name, supplier.Name
	}
}

// updateCharges takes the charges of the leases that the ledger still has, and reports whether all are closed.
func updateCharges(l *ledger.Ledger, run *joulev1.Run) (closed bool) {
	closed = true
	for _, attempt := range run.Attempts {
		lease, found := l.Lease(ledger.LeaseID(attempt.LeaseId))
		if !found || lease.Alloc != attempt.AllocId {
			continue
		}
		run.ChargedNusd += int64(lease.ChargedNUSD) - attempt.ChargedNusd // the sum keeps the attempts that were dropped
		attempt.ChargedNusd = int64(lease.ChargedNUSD)
		closed = closed && lease.Reason != ledger.CloseNone
	}
	return closed
}
