// Package telemetry sends tasks' output and readings to every settlement server, for their
// customers to look at. It keeps little in memory and nothing on disk, and never slows a task down.
package telemetry

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/driver/machine"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	// Every is how often output is read and sent.
	Every = 250 * time.Millisecond

	backlogBytes  = 256 << 10 // of one task, kept for servers that are behind
	lineOverhead  = 40        // bytes beside a line's text, at most
	batchBytes    = 28 << 10  // every server takes messages of 32 KiB
	batchesAtOnce = 8         // in each round, which stays below the servers' 1 MiB a second
	keepEnded     = 10 * time.Minute
	pauseMax      = 10 * time.Second
)

// Servers is the host's connection to the settlement servers.
type Servers interface {
	Connected() (urls []string)
	ReportTasks(ctx context.Context, url string, reports []byte) error
}

// Outbox holds what the servers may not have yet. The zero value is empty. It is safe for concurrent use.
type Outbox struct {
	mu    sync.Mutex
	feeds map[uint64]*feed // by lease
}

type feed struct {
	keep    int64
	lines   []*joulev1.LogLine
	dropped int // before lines
	bytes   int
	reading *joulev1.TaskReading
	ended   time.Time
	sent    map[string]progress // by server
}

type progress struct {
	lines   int
	reading *joulev1.TaskReading
}

func size(line *joulev1.LogLine) int { return len(line.Text) + lineOverhead }

// Add queues a report, and drops the task's oldest lines beyond the backlog.
func (o *Outbox) Add(r *joulev1.TaskReport) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.feeds == nil {
		o.feeds = map[uint64]*feed{}
	}
	f := o.feeds[r.LeaseId]
	if f == nil {
		f = &feed{keep: r.LogKeepBytes, sent: map[string]progress{}}
		o.feeds[r.LeaseId] = f
	}
	if r.Reading != nil {
		f.reading = r.Reading
	}
	for _, line := range r.Lines {
		for f.lines, f.bytes = append(f.lines, line), f.bytes+size(line); f.bytes > backlogBytes; f.dropped++ {
			f.bytes, f.lines = f.bytes-size(f.lines[0]), f.lines[1:]
		}
	}
}

// End notes that a lease gets no more reports.
func (o *Outbox) End(lease uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if f := o.feeds[lease]; f != nil {
		f.ended = time.Now()
	}
}

// Run sends to all servers, each at its own pace, until ctx ends.
func (o *Outbox) Run(ctx context.Context, servers Servers) {
	var senders sync.WaitGroup
	defer senders.Wait()
	var running sync.Map // of URLs
	for machine.Sleep(ctx, time.Second) {
		if o.forgetEnded() == 0 {
			continue
		}
		for _, url := range servers.Connected() {
			if _, was := running.LoadOrStore(url, true); !was {
				senders.Go(func() {
					defer running.Delete(url)
					o.keepSending(ctx, servers, url)
				})
			}
		}
	}
}

func (o *Outbox) forgetEnded() (left int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.feeds, func(_ uint64, f *feed) bool { return !f.ended.IsZero() && time.Since(f.ended) > keepEnded })
	return len(o.feeds)
}

// keepSending returns when the server is disconnected or the outbox is empty.
func (o *Outbox) keepSending(ctx context.Context, servers Servers, url string) {
	for pause := time.Duration(0); machine.Sleep(ctx, pause) && o.forgetEnded() > 0 && slices.Contains(servers.Connected(), url); {
		if o.send(ctx, servers, url) == nil {
			pause = Every
		} else { // also from a server of an older version
			pause = min(2*pause+Every, pauseMax)
		}
	}
}

func (o *Outbox) send(ctx context.Context, servers Servers, url string) error {
	for range batchesAtOnce {
		batch, reached := o.nextBatch(url)
		if len(reached) == 0 {
			break
		}
		b, err := proto.Marshal(batch)
		if err == nil {
			err = servers.ReportTasks(ctx, url, b)
		}
		if err != nil {
			return err
		}
		o.mu.Lock()
		for f, p := range reached {
			f.sent[url] = p
		}
		o.mu.Unlock()
	}
	return nil
}

// nextBatch returns what a server lacks, and how far each feed would then be. Maps are walked in
// random order, so a noisy task doesn't starve the others.
func (o *Outbox) nextBatch(url string) (*joulev1.TaskReports, map[*feed]progress) {
	o.mu.Lock()
	defer o.mu.Unlock()
	batch, reached, room := &joulev1.TaskReports{}, map[*feed]progress{}, batchBytes
	for lease, f := range o.feeds {
		sent := f.sent[url]
		if room <= 0 || sent == (progress{f.dropped + len(f.lines), f.reading}) {
			continue
		}
		r, from := &joulev1.TaskReport{LeaseId: lease, LogKeepBytes: f.keep, Reading: f.reading}, max(sent.lines, f.dropped)
		room -= 2 * lineOverhead
		for _, line := range f.lines[from-f.dropped:] {
			room -= size(line)
			if room < 0 {
				break
			}
			if len(r.Lines) == 0 && from > sent.lines {
				line = proto.CloneOf(line)
				line.AfterGap = true
			}
			r.Lines = append(r.Lines, line)
		}
		if len(r.Lines) > 0 {
			sent.lines = from + len(r.Lines)
		}
		batch.Tasks, reached[f] = append(batch.Tasks, r), progress{sent.lines, f.reading}
	}
	return batch, reached
}
