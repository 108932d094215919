package journal

import (
	"errors"
	"io"
	"math/bits"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// A lease that runs for months is in every segment. To spare reading them all, a group
// stores the sums of each lease that is in at least runMembersMin of its members.
const runMembersMin = groupOf / 2

// runsMax bounds the leases with sums in one group. Each takes a kilobyte of memory during
// the build.
const runsMax = 1 << 15

// patienceMs is the least time in which a group's segments must have filled to get sums.
// Computing them rereads the segments for some seconds, too much for a journal that grows
// faster.
const patienceMs = 10 * 60_000

// addRun appends a row with a lease's sums.
func (l *rowList) addRun(id uint64, s *leaseSum) {
	l.begin(id)
	l.data = append(s.encode(l.data), 0)
}

// readRuns sums up the leases that are in many of a group's segments, from their blocks.
func (j *Journal) readRuns(segs []segment, g *group, throttle func() error) (*rowList, error) {
	in, err := streamKeys(&g.keyFile, sectionLeases, make([]byte, runPages*pageSize))
	if err != nil {
		return nil, err
	}
	defer in.close()
	var leases []uint64
	sums := map[ledger.LeaseID]*leaseSum{}
	for in.more && len(leases) < runsMax {
		if bits.OnesCount64(in.word) >= runMembersMin {
			leases = append(leases, in.key)
			sums[ledger.LeaseID(in.key)] = &leaseSum{brief: true}
		}
		if err := in.next(); err != nil {
			return nil, err
		}
	}
	out := &rowList{}
	if len(leases) == 0 {
		return out, nil
	}
	for i := range segs {
		if err := j.addSegment(segs[i], sums, throttle); err != nil {
			return nil, err
		}
	}
	for _, id := range leases {
		out.addRun(id, sums[ledger.LeaseID(id)])
	}
	return out, nil
}

func (j *Journal) addSegment(seg segment, sums map[ledger.LeaseID]*leaseSum, throttle func() error) error {
	r, err := openSegment(j.fs, seg)
	if r != nil {
		defer r.close()
	}
	for err == nil {
		var payload []byte
		if payload, _, err = r.next(); err != nil {
			break
		}
		b, derr := wire.DecodeBlock(payload)
		if derr != nil {
			return derr
		}
		for i := range b.Entries {
			if s := sums[b.Entries[i].LeaseID()]; s != nil {
				s.add(&b.Entries[i])
			}
		}
		err = throttle()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// mergeRuns adds up the sums of the leases for which every member group has sums.
func mergeRuns(members []*keyFile, throttle func() error) (*rowList, error) {
	readers := make([]*keyReader, len(members))
	for i, m := range members {
		readers[i] = m.reader()
		defer readers[i].close()
	}
	first, err := streamKeys(members[0], sectionRuns, make([]byte, runPages*pageSize))
	if err != nil {
		return nil, err
	}
	defer first.close()
	out := &rowList{}
	for first.more {
		sum, all := leaseSum{brief: true}, true
		for _, r := range readers {
			entries, ok, err := r.run(first.key)
			if err != nil {
				return nil, err
			}
			all = ok
			if !all {
				break
			}
			sum.addAll(entries)
		}
		if all {
			out.addRun(first.key, &sum)
		}
		if err := throttle(); err != nil {
			return nil, err
		}
		if err := first.next(); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// run returns the sums that a group has of a lease.
func (r *keyReader) run(id uint64) ([]ledger.Entry, bool, error) {
	f, ok, err := r.lookup(sectionRuns, id)
	if err != nil || !ok {
		return nil, false, err
	}
	end := int64(f.next)
	if f.last {
		end = r.sections[sectionRuns].keys // the rows are before their keys
	}
	data, err := r.span(int64(f.word), end)
	if err != nil {
		return nil, false, err
	}
	v := varints{path: r.path, rest: data}
	entries := v.entries()
	return entries, true, v.err
}
