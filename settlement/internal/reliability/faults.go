package reliability

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/joulecloud/joule/settlement/ledger"
)

const (
	// startWeight is what a failed start weighs beside an outage.
	startWeight = ledger.WholeFault / 10
	// startsPerCustomer bounds the failed starts of one customer that count against one host in a day. A customer
	// can stage them, for example with a registry that refuses one host, so a quarantine takes two customers.
	startsPerCustomer = quarantineStarts - 1
	// startFaultsMax bounds the faults to which failed starts can bring a host, however many customers stage them.
	startFaultsMax = 2 * ledger.WholeFault
	// outageSpan is the time within which all of a host's lost slots and leases are one outage.
	outageSpan = 15 * time.Minute
	day        = 24 * time.Hour
	// addressGrace is how soon a silent host must be back from a new address, for that to be no fault.
	addressGrace = 10 * time.Second
	// excuseEvery is a little less than a day, after which many providers change a line's address.
	excuseEvery = 20 * time.Hour
)

// Node is the replicated ledger.
type Node interface {
	ReadHere(fn func(*ledger.Ledger)) error
	Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error)
}

// Judge is the leader's duty of recording faults and deciding quarantines.
type Judge struct {
	Node   Node
	Starts func() []FailedStart // see Starts.Proved
	Doubts func() []FailedStart // see Starts.Doubts
	Hosts  Hosts
	Log    *slog.Logger
	// AddressChangedAt returns when a host last connected from a new address. If it is nil, no silence is excused.
	AddressChangedAt func(ledger.HostID) time.Time

	silentAt    map[ledger.HostID]time.Time // of the hosts that may yet be excused
	excusedAt   map[ledger.HostID]time.Time
	nextOffence uint32
	counted     map[string]FailedStart // the last day's, by allocation
	lastOutage  map[ledger.HostID]time.Time
	tested      map[ledger.HostID]bool // its test task was started in this trial
	checks      map[string]check       // by host
	handled     map[string]bool        // the doubts, by allocation

	mu     sync.Mutex
	silent []ledger.HostID
}

// HostFellSilent notes that a host has lost a slot by its own fault.
func (j *Judge) HostFellSilent(id ledger.HostID) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.silent = append(j.silent, id)
}

// Run judges until ctx ends.
func (j *Judge) Run(ctx context.Context) {
	j.reset()
	logged := ""
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(lookEvery):
		}
		err := j.round(ctx, time.Now())
		if err != nil && ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			j.Log.WarnContext(ctx, "can't update a host's record", "error", err)
		}
	}
}

func (j *Judge) reset() {
	j.silentAt, j.excusedAt = map[ledger.HostID]time.Time{}, map[ledger.HostID]time.Time{}
	j.counted, j.lastOutage, j.tested = map[string]FailedStart{}, map[ledger.HostID]time.Time{}, map[ledger.HostID]bool{}
	j.checks, j.handled = map[string]check{}, nil
	_ = j.Node.ReadHere(func(l *ledger.Ledger) { j.nextOffence = l.OffenceCount() + 1 }) // earlier ones were the last leader's
}

func (j *Judge) round(ctx context.Context, now time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return errors.Join(j.recordOutages(ctx, now), j.recordStarts(ctx, now), j.checkHosts(ctx, now), j.runTrials(ctx, now))
}

// recordOutages records what the ledger and the failover have attributed to suppliers.
func (j *Judge) recordOutages(ctx context.Context, now time.Time) error {
	outages := map[ledger.HostID]string{}
	for _, id := range j.unexcusedSilences(now) {
		outages[id] = "it went offline while it served a slot"
	}
	err := j.Node.ReadHere(func(l *ledger.Ledger) {
		for ; j.nextOffence <= l.OffenceCount(); j.nextOffence++ {
			offence, kept := l.OffenceByNumber(j.nextOffence)
			if !kept {
				continue
			}
			place, _ := l.Place(offence.Lease)
			outages[place.Host] = fmt.Sprintf("%s, on lease L%d", offence.Reason, offence.Lease)
		}
	})
	maps.DeleteFunc(j.lastOutage, func(_ ledger.HostID, at time.Time) bool { return now.Sub(at) > outageSpan })
	for id, why := range outages {
		if _, counted := j.lastOutage[id]; !counted {
			j.lastOutage[id] = now
			err = errors.Join(err, j.recordOutage(ctx, id, why))
		}
	}
	return err
}

// unexcusedSilences returns the hosts that have lost a slot, except for one change of address a day.
func (j *Judge) unexcusedSilences(now time.Time) (hosts []ledger.HostID) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, id := range j.silent {
		if _, waits := j.silentAt[id]; !waits {
			j.silentAt[id] = now
		}
	}
	j.silent = nil
	maps.DeleteFunc(j.excusedAt, func(_ ledger.HostID, at time.Time) bool { return now.Sub(at) > excuseEvery })
	for id, at := range j.silentAt {
		if j.AddressChangedAt != nil && now.Sub(at) < addressGrace {
			continue
		}
		delete(j.silentAt, id)
		_, wasExcused := j.excusedAt[id]
		if j.AddressChangedAt != nil && !wasExcused && j.AddressChangedAt(id).Sub(at).Abs() <= addressGrace {
			j.excusedAt[id] = now
			continue
		}
		hosts = append(hosts, id)
	}
	return hosts
}

func (j *Judge) recordOutage(ctx context.Context, id ledger.HostID, why string) error {
	var host ledger.Host
	var faults uint32
	err := j.Node.ReadHere(func(l *ledger.Ledger) {
		host, _ = l.HostByID(id)
		record, _ := l.HostRecord(id)
		faults = record.FaultsAt(l.Now()) + ledger.WholeFault
	})
	if err == nil {
		err = j.submit(ctx, rand.Text(), &ledger.RecordFault{Host: host.Name, Weight: ledger.WholeFault, Why: why, Outage: true})
	}
	if err != nil || faults < quarantineFaults {
		return err
	}
	return j.setQuarantine(ctx, host.Name, ledger.Quarantined)
}

func (j *Judge) recordStarts(ctx context.Context, now time.Time) (err error) {
	maps.DeleteFunc(j.counted, func(_ string, s FailedStart) bool { return now.Sub(s.At) > day })
	for _, start := range j.Starts() {
		if _, known := j.counted[start.Alloc]; known {
			continue
		}
		earlier := j.countedOn(start.Host)
		ofCustomer := slices.DeleteFunc(slices.Clone(earlier), func(s FailedStart) bool { return s.Namespace != start.Namespace })
		if len(ofCustomer) >= startsPerCustomer {
			continue
		}
		j.counted[start.Alloc] = start
		err = errors.Join(err, j.recordStart(ctx, start))
		if !start.Ran { // the customer may have fixed its input meanwhile, so this leads to no quarantine
			unstarted := slices.DeleteFunc(append(earlier, start), func(s FailedStart) bool { return s.Ran })
			err = errors.Join(err, j.judgeStarts(ctx, unstarted))
		}
	}
	return err
}

// recordStart adds a failed start to its host's faults, unless that would take them above startFaultsMax.
func (j *Judge) recordStart(ctx context.Context, start FailedStart) error {
	var faults uint32
	err := j.Node.ReadHere(func(l *ledger.Ledger) {
		host, _ := l.Host(start.Host)
		record, _ := l.HostRecord(host.ID)
		faults = record.FaultsAt(l.Now())
	})
	if err != nil || faults > startFaultsMax-startWeight {
		return err
	}
	fault := &ledger.RecordFault{Host: start.Host, Weight: startWeight, Why: oneLine("a task couldn't start there, but did elsewhere: " + start.Why)}
	if start.Ran {
		fault.Why = "a program failed there again and again, but succeeded elsewhere"
	}
	return j.submit(ctx, "start/"+start.Alloc, fault) // by this key, the next leader doesn't count it again
}

// countedOn returns a host's counted starts, oldest first.
func (j *Judge) countedOn(host string) []FailedStart {
	starts := slices.DeleteFunc(slices.Collect(maps.Values(j.counted)), func(s FailedStart) bool { return s.Host != host })
	slices.SortFunc(starts, func(a, b FailedStart) int { return a.At.Compare(b.At) })
	return starts
}

func (j *Judge) submit(ctx context.Context, key string, cmd ledger.Command) error {
	res, err := j.Node.Submit(ctx, ledger.Envelope{Key: key, Command: cmd})
	if err != nil {
		return err
	}
	return res.Err()
}

// oneLine makes a host's text fit for the ledger.
func oneLine(text string) string {
	text = strings.Join(strings.FieldsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) || r == ' ' }), " ")
	return strings.ToValidUTF8(text[:min(len(text), ledger.WhyBytesMax)], "")
}
