package image

import (
	"context"
	"fmt"
	"time"
)

const (
	// LeastRate is the bytes a second that a pull's time limit allows for: 20 Mbit/s.
	LeastRate = 20e6 / 8
	// paceWindow is the time over which a pull's rate is judged.
	paceWindow = 2 * time.Minute
)

// excuse notes that the pull waits for something other than the line, such as the disk, until end is called.
func (f *flight) excuse() (end func()) {
	f.excuses.Add(1)
	return func() { f.excuses.Add(-1) }
}

// pace gives a caller's pull up as soon as it can't finish in time, so that its task can try another host.
type pace struct {
	req   *Request
	began time.Time
	limit time.Time // zero: none
	marks []paceMark

	hasAsked bool // req.Accept was called
}

type paceMark struct {
	at      time.Time
	arrived int64
}

func newPace(ctx context.Context, req *Request) *pace {
	p := &pace{req: req, began: time.Now()}
	p.limit, _ = ctx.Deadline()
	p.marks = []paceMark{{at: p.began}}
	return p
}

// deadline returns when a pull of so many bytes must be done; the zero time means never.
func (p *pace) deadline(bytes int64) time.Time {
	bySize := p.began.Add(p.req.Grace + time.Duration(bytes/LeastRate)*time.Second)
	if p.req.Grace == 0 || !p.limit.IsZero() && p.limit.Before(bySize) {
		return p.limit
	}
	return bySize
}

// watch returns an error if the request refuses the image's variables, or if the pull is too slow. It returns nil once ctx ends.
func (p *pace) watch(ctx context.Context, f *flight, every time.Duration) error {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if err := p.acceptImage(f); err != nil {
			return err
		}
		progress := f.progress()
		f.extendDeadline(p.deadline(progress.Bytes))
		if err := p.judge(time.Now(), progress, f.excuses.Load() > 0); err != nil {
			return err
		}
	}
}

// acceptImage shows the request the image's variables as soon as they are known, so that a refused image isn't pulled whole.
func (p *pace) acceptImage(f *flight) error {
	env := f.env.Load()
	if env == nil || p.req.Accept == nil || p.hasAsked {
		return nil
	}
	p.hasAsked = true
	return p.req.Accept(*env)
}

// judge returns an error if the pull is overdue, or would be at the rate of the last paceWindow.
func (p *pace) judge(now time.Time, progress Progress, excused bool) error {
	deadline := p.deadline(progress.Bytes)
	if deadline.IsZero() {
		return nil
	}
	allowed := deadline.Sub(p.began).Round(time.Second)
	if deadline != p.limit && now.After(deadline) {
		return fmt.Errorf("it wasn't here after %v (image_pull_timeout)", allowed)
	}
	isFile := p.req.Model == nil && p.req.Ref.registry == nil
	left := progress.Bytes - progress.BytesDone
	if excused || isFile || progress.Bytes > 0 && left <= 0 {
		p.marks = nil
	}
	p.marks = append(p.marks, paceMark{now, progress.Arrived})
	for len(p.marks) > 1 && now.Sub(p.marks[1].at) >= paceWindow {
		p.marks = p.marks[1:]
	}
	window := now.Sub(p.marks[0].at)
	if window < paceWindow {
		return nil
	}
	rate := float64(progress.Arrived-p.marks[0].arrived) / window.Seconds()
	if rate == 0 {
		return fmt.Errorf("nothing has arrived for %v", paceWindow)
	}
	if float64(left) > rate*deadline.Sub(now).Seconds() {
		return fmt.Errorf("at %.1f Mbit/s, its last %d MB wouldn't arrive within %v (image_pull_timeout)", rate*8/1e6, left/1e6, allowed)
	}
	return nil
}
