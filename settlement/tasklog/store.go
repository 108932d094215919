// Package tasklog keeps the last output of jobs on one server's disk, so that it outlives their
// hosts. Hosts send it to every server; it is neither replicated nor fsynced.
//
// A job's log is the directory CUSTOMER/JOB, both hashed. Each segment file there is named by its
// offset in the log, and holds LogLine messages, each after its length.
package tasklog

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	keepMin, keepMax = 64 << 10, 64 << 20 // of one job
	segmentMax       = 512 << 10
	fileCost         = 4 << 10 // counted for each segment, so that many small logs are bounded too
	retention        = 30 * 24 * time.Hour
	streamsMax       = 1 << 14 // whose positions one log remembers
)

// Store is safe for concurrent use.
type Store struct {
	dir      string
	capacity int64

	mu        sync.Mutex
	customers map[string]*customer
	used      int64
}

type customer struct {
	logs map[string]*jobLog
	used int64
}

type jobLog struct {
	id        string // in cursors; new in each process
	dir       string
	owner     *customer
	segments  []segment
	appending bool              // the last segment ends with a whole line, written by this process
	positions map[stream]uint64 // of the last lines; nil before the first Append
}

type segment struct {
	start, end int64
	written    time.Time
	tasks      *taskSet
}

type stream struct {
	lease uint64
	name  string
}

func hashed(name string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(name))) }

func (l *jobLog) path(s segment) string { return filepath.Join(l.dir, fmt.Sprintf("%016d", s.start)) }

func (l *jobLog) end() int64 {
	if len(l.segments) == 0 {
		return 0
	}
	return l.segments[len(l.segments)-1].end
}

// Open opens the logs in dir, which together may take capacity bytes.
func Open(dir string, capacity int64) (*Store, error) {
	s := &Store{dir: dir, capacity: capacity, customers: map[string]*customer{}}
	paths, err := fs.Glob(os.DirFS(dir), "*/*/*")
	for _, path := range paths {
		start, nameErr := strconv.ParseInt(filepath.Base(path), 10, 64)
		if info, err := os.Stat(filepath.Join(dir, path)); err == nil && nameErr == nil {
			job := filepath.Dir(path)
			l := s.log(filepath.Dir(job), filepath.Base(job))
			l.segments = append(l.segments, segment{start, start + info.Size(), info.ModTime(), &taskSet{}})
			s.charge(l, fileCost+info.Size())
		}
	}
	return s, err
}

// log finds or adds a log by its hashed names.
func (s *Store) log(customerDir, jobDir string) *jobLog {
	c := s.customers[customerDir]
	if c == nil {
		c = &customer{logs: map[string]*jobLog{}}
		s.customers[customerDir] = c
	}
	if c.logs[jobDir] == nil {
		c.logs[jobDir] = &jobLog{id: rand.Text()[:10], dir: filepath.Join(s.dir, customerDir, jobDir), owner: c}
	}
	return c.logs[jobDir]
}

func (s *Store) charge(l *jobLog, bytes int64) {
	s.used += bytes
	l.owner.used += bytes
}

// Append adds the lines that the job's log doesn't have yet, and drops its oldest beyond keep bytes.
func (s *Store) Append(customer, job string, keep int64, lines []*joulev1.LogLine) error {
	stored, err := s.storedPositions(customer, job)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.log(hashed(customer), hashed(job))
	if l.positions == nil || len(l.positions) > streamsMax {
		l.positions = stored
	}
	var records []byte
	reached := map[stream]uint64{}
	for _, line := range lines {
		if of := (stream{line.LeaseId, line.Stream}); line.Position > max(l.positions[of], reached[of]) {
			record, err := proto.Marshal(line)
			if err != nil {
				return err
			}
			records, reached[of] = protowire.AppendBytes(records, record), line.Position
		}
	}
	keep = min(max(keep, keepMin), keepMax)
	if err := s.write(l, records, min(keep/8, segmentMax)); err != nil {
		return err
	}
	maps.Copy(l.positions, reached)
	for len(l.segments) > 1 && l.end()-l.segments[0].start > keep {
		s.dropOldest(l)
	}
	s.makeRoom()
	return nil
}

// storedPositions reads from disk how far each stream has got, unless the log knows that already.
func (s *Store) storedPositions(customer, job string) (map[stream]uint64, error) {
	l, positions := s.snapshot(customer, job), map[stream]uint64{}
	if l.positions != nil {
		return positions, nil
	}
	for _, seg := range l.segments {
		if err := l.scan(seg, 0, func(_ int64, line *joulev1.LogLine) { positions[stream{line.LeaseId, line.Stream}] = line.Position }); err != nil {
			return nil, err
		}
	}
	return positions, nil
}

func (s *Store) write(l *jobLog, records []byte, segmentBytes int64) error {
	if len(records) == 0 {
		return nil
	}
	if n := len(l.segments); n == 0 || l.end() > l.segments[n-1].start && (!l.appending || l.end()-l.segments[n-1].start >= segmentBytes) {
		l.segments = append(l.segments, segment{start: l.end(), end: l.end(), tasks: &taskSet{}})
		s.charge(l, fileCost)
	}
	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return err
	}
	last := &l.segments[len(l.segments)-1]
	f, err := os.OpenFile(l.path(*last), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if _, err := f.WriteAt(records, last.end-last.start); err != nil {
		return errors.Join(err, f.Truncate(last.end-last.start), f.Close())
	}
	last.end, last.written, l.appending = last.end+int64(len(records)), time.Now(), true
	s.charge(l, int64(len(records)))
	return f.Close()
}

// dropOldest removes a log's first segment, and the log with its last. A file that can't be removed
// is found again by the next Open.
func (s *Store) dropOldest(l *jobLog) {
	if len(l.segments) > 0 {
		first := l.segments[0]
		_ = os.Remove(l.path(first))
		l.segments = l.segments[1:]
		s.charge(l, first.start-first.end-fileCost)
	}
	if len(l.segments) == 0 {
		_ = os.Remove(l.dir)
		delete(l.owner.logs, filepath.Base(l.dir))
	}
}

func (l *jobLog) oldest() time.Time {
	if len(l.segments) == 0 {
		return time.Time{}
	}
	return l.segments[0].written
}

// makeRoom takes from the customer who has most, so that a noisy one doesn't push the others out.
func (s *Store) makeRoom() {
	for s.used > s.capacity {
		c := slices.MaxFunc(slices.Collect(maps.Values(s.customers)), func(a, b *customer) int { return cmp.Compare(a.used, b.used) })
		s.dropOldest(slices.MinFunc(slices.Collect(maps.Values(c.logs)), func(a, b *jobLog) int { return a.oldest().Compare(b.oldest()) }))
	}
}

// Run removes old segments until ctx ends.
func (s *Store) Run(ctx context.Context) {
	for ctx.Err() == nil {
		s.expire(time.Now().Add(-retention))
		select {
		case <-time.After(time.Hour):
		case <-ctx.Done():
		}
	}
}

func (s *Store) expire(before time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.customers {
		for name, l := range c.logs {
			for c.logs[name] != nil && l.oldest().Before(before) {
				s.dropOldest(l)
			}
		}
	}
	s.makeRoom()
}
