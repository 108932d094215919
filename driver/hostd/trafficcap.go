package hostd

import (
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/statefile"
)

const (
	trafficFile      = "traffic.json"
	trafficSaveEvery = 10 * time.Second
)

// monthTraffic counts the tasks' bytes in one calendar month, for sell.traffic.
type monthTraffic struct {
	mu    sync.Mutex
	state trafficState
	dirty bool
}

// trafficState is the content of trafficFile.
type trafficState struct {
	Month string            `json:"month"` // "2026-12", by this machine's clock
	Bytes uint64            `json:"bytes"`
	Seen  map[string]uint64 `json:"seen"` // each task's total that Bytes has taken in
}

func monthOf(t time.Time) string { return t.Format("2006-01") }

// add takes in a task's current total.
func (m *monthTraffic) add(task string, total uint64, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if total <= m.state.Seen[task] {
		return
	}
	if m.state.Month != monthOf(now) {
		m.state.Month, m.state.Bytes = monthOf(now), 0
	}
	if m.state.Seen == nil {
		m.state.Seen = map[string]uint64{}
	}
	m.state.Bytes += total - m.state.Seen[task]
	m.state.Seen[task] = total
	m.dirty = true
}

// used returns the bytes of now's month.
func (m *monthTraffic) used(now time.Time) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.state.Month != monthOf(now) {
		return 0
	}
	return m.state.Bytes
}

// trafficCapUntil returns when the next month begins if this month's traffic is used up, and
// otherwise the zero time.
func (d *daemon) trafficCapUntil() time.Time {
	limit, now := d.cfg.Sell.TrafficBytes, d.around.now()
	if limit == 0 || d.traffic.used(now) < uint64(limit) {
		return time.Time{}
	}
	return time.Date(now.Year(), now.Month()+1, 1, 0, 0, 0, 0, now.Location())
}

func (d *daemon) loadTraffic() {
	stored, err := statefile.Read[trafficState](filepath.Join(d.cfg.DataDir, trafficFile))
	if err == nil {
		d.traffic.state = *stored
	} else if !errors.Is(err, fs.ErrNotExist) {
		d.log.Error("this month's traffic can't be read, and is counted from zero", "error", err)
	}
}

// keepTraffic saves the count until hostd ends.
func (d *daemon) keepTraffic() {
	for machine.Sleep(d.ctx, trafficSaveEvery) {
		d.saveTraffic()
	}
	d.saveTraffic()
}

func (d *daemon) saveTraffic() {
	m := &d.traffic
	m.mu.Lock()
	state, dirty := m.state, m.dirty
	state.Seen = maps.Clone(state.Seen)
	m.dirty = false
	m.mu.Unlock()
	if !dirty {
		return
	}
	for id := range state.Seen {
		if _, err := d.task(id); err != nil {
			m.mu.Lock()
			delete(m.state.Seen, id)
			m.mu.Unlock()
		}
	}
	if err := statefile.Write(filepath.Join(d.cfg.DataDir, trafficFile), state); err != nil {
		d.log.Warn("this month's traffic can't be saved", "error", err)
	}
}
