package database

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/cli/devcluster"
)

const (
	writeEvery = 10 * time.Millisecond
	askEvery   = 10 * time.Millisecond // each member, whether it is a primary
)

// History is what a Watch has seen. Each writer commits the numbers from 1 on, and ends at its
// first error.
type History struct {
	Acknowledged map[string]int   `json:"acknowledged"` // the last number, by writer
	Stored       map[string][]int `json:"stored"`       // in the end, in order
	Primaries    []Primary        `json:"primaries"`
}

// Primary is the time in which a server answered as a primary, in Unix µs of its own answers.
type Primary struct {
	Host  string `json:"host"`
	From  int64  `json:"from_us"`
	Until int64  `json:"until_us"`
}

// Lost counts the acknowledged commits that the database doesn't have.
func (h *History) Lost() (n int) {
	for writer, last := range h.Acknowledged {
		kept, _ := slices.BinarySearch(h.Stored[writer], last+1)
		n += last - kept
	}
	return n
}

// TwoPrimaries counts the pairs of servers that were primaries at once.
func (h *History) TwoPrimaries() (n int) {
	for i, a := range h.Primaries {
		for _, b := range h.Primaries[:i] {
			if a.From <= b.Until && b.From <= a.Until {
				n++
			}
		}
	}
	return n
}

// Watch writes through the gateway, and asks every member for its role. It asks directly, since
// a gateway would never show a second primary.
type Watch struct {
	db      *Database
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex
	history History
	commits []time.Time // of its own writer
}

// Watch makes the table commits, and watches until Finish or the end of ctx.
func (d *Database) Watch(ctx context.Context) (*Watch, error) {
	if _, err := d.Query(ctx, "create table commits (writer text, n int, primary key (writer, n))"); err != nil {
		return nil, err
	}
	w := &Watch{db: d, history: History{Acknowledged: map[string]int{}, Stored: map[string][]int{}}}
	ctx, w.cancel = context.WithCancel(ctx)
	w.running.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			w.write(ctx, fmt.Sprint("watch-", i))
			demo.Sleep(ctx, writeEvery)
		}
	})
	for _, h := range d.cluster.Hosts {
		w.running.Go(func() { w.findMembers(ctx, h) })
	}
	return w, nil
}

// Acknowledged notes that a writer's commits up to n were acknowledged.
func (w *Watch) Acknowledged(writer string, n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.history.Acknowledged[writer] = n
}

func (w *Watch) write(ctx context.Context, writer string) {
	c, err := w.db.connect(ctx)
	if err != nil {
		return
	}
	defer func() { _ = c.Close(ctx) }()
	for n := 1; ; n++ {
		if _, err := query(ctx, c, fmt.Sprintf("insert into commits values ('%s', %d)", writer, n)); err != nil {
			return
		}
		w.mu.Lock()
		w.history.Acknowledged[writer], w.commits = n, append(w.commits, time.Now())
		w.mu.Unlock()
		demo.Sleep(ctx, writeEvery)
	}
}

func (w *Watch) findMembers(ctx context.Context, h *devcluster.Host) {
	var asked sync.Map // by pid
	for ; ctx.Err() == nil; demo.Sleep(ctx, 200*time.Millisecond) {
		tasks, _ := h.Hostd().Tasks(ctx) // it may be down
		for _, t := range tasks {
			if t.Pool == nil || !isMember(t.Pid) {
				continue
			}
			if _, known := asked.LoadOrStore(t.Pid, true); !known {
				w.running.Go(func() {
					defer asked.Delete(t.Pid)
					w.askRole(ctx, h.Name, t.Pid)
				})
			}
		}
	}
}

// isMember reports whether a task's process belongs to Job, rather than to a database that was restored from it.
func isMember(pid int) bool {
	environment, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid)) // it may have ended
	return slices.Contains(strings.Split(string(environment), "\x00"), "NOMAD_JOB_ID="+Job)
}

// askRole notes when a member's server is a primary, until that ends.
func (w *Watch) askRole(ctx context.Context, host string, pid int) {
	c, err := ConnectMember(ctx, pid)
	if err != nil {
		return
	}
	defer func() { _ = c.Close(ctx) }()
	for i := -1; ; demo.Sleep(ctx, askEvery) {
		rows, err := query(ctx, c, "select (extract(epoch from clock_timestamp()) * 1e6)::bigint where not pg_is_in_recovery()")
		if err != nil {
			return
		}
		if len(rows) == 0 {
			continue
		}
		now, _ := strconv.ParseInt(string(rows[0][0]), 10, 64)
		w.mu.Lock()
		if i < 0 {
			i, w.history.Primaries = len(w.history.Primaries), append(w.history.Primaries, Primary{Host: host, From: now})
		}
		w.history.Primaries[i].Until = now
		w.mu.Unlock()
	}
}

// LongestGap returns the longest time without a commit that has ended after since, or lasts.
func (w *Watch) LongestGap(since time.Time) (from, until time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, next := len(w.commits)-1, time.Now(); i >= 0 && next.After(since); i, next = i-1, w.commits[i] {
		if next.Sub(w.commits[i]) > until.Sub(from) {
			from, until = w.commits[i], next
		}
	}
	return from, until
}

// Promoted returns when the first server became a primary after since, in Unix µs; 0: none has.
func (w *Watch) Promoted(since time.Time) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.history.Primaries {
		if p.From > since.UnixMicro() {
			return p.From
		}
	}
	return 0
}

// Finish ends the watch, and reads what the database has.
func (w *Watch) Finish(ctx context.Context) (*History, error) {
	w.cancel()
	w.running.Wait()
	rows, err := w.db.Query(ctx, "select writer, n from commits order by n")
	for _, row := range rows {
		n, _ := strconv.Atoi(string(row[1]))
		w.history.Stored[string(row[0])] = append(w.history.Stored[string(row[0])], n)
	}
	return &w.history, err
}
