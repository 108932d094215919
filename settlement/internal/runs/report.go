package runs

import (
	"context"
	"errors"
	"time"

	"golang.org/x/time/rate"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// A lease's host can make a server write its run's record so often. An honest host reports less often.
const (
	reportEvery = 2 * time.Second
	reportBurst = 5
)

// ErrTooManyReports refuses a report while another one of its task is being delayed.
var ErrTooManyReports = errors.New("the task's host reports too often")

// Report is what a host says of a task's files.
type Report struct {
	Job    nomad.JobID
	Alloc  string
	Opened time.Time // the task's lease
	Files  *joulev1.RunFiles
}

// Report stores a report in its attempt's record.
func (r *Records) Report(ctx context.Context, report Report) error {
	if err := r.pace(ctx, report.Alloc); err != nil {
		return err
	}
	_, err := r.refresh(ctx, report.Job, &report)
	return err
}

// pace delays a task's reports rather than drop them, since any of them may be the last.
func (r *Records) pace(ctx context.Context, alloc string) error {
	const limitersMax = 100_000
	r.mu.Lock()
	if r.limiters == nil || len(r.limiters) >= limitersMax {
		r.limiters = map[string]*rate.Limiter{}
	}
	if r.limiters[alloc] == nil {
		r.limiters[alloc] = rate.NewLimiter(rate.Every(reportEvery), reportBurst)
	}
	limiter := r.limiters[alloc]
	r.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, reportEvery+time.Second)
	defer cancel()
	if limiter.Wait(ctx) != nil {
		return ErrTooManyReports
	}
	return nil
}

// addTo keeps the reported times within the lease. A report that arrives late takes nothing back.
func (r *Report) addTo(attempt *joulev1.RunAttempt, now time.Time) {
	old := attempt.Files
	saved := r.Files.GetSavedUnixMs()
	if saved > 0 {
		saved = min(max(saved, r.Opened.UnixMilli()), now.UnixMilli())
	}
	waited := min(r.Files.GetBucketWaitMs(), now.Sub(r.Opened).Milliseconds())
	attempt.Files = &joulev1.RunFiles{
		SavedUnixMs:  max(saved, old.GetSavedUnixMs()),
		BucketWaitMs: max(waited, old.GetBucketWaitMs()),
		Complete:     r.Files.GetComplete() || old.GetComplete(),
		WritesLost:   r.Files.GetWritesLost(),
		Detail:       r.Files.GetDetail(),
	}
	if old.GetComplete() && !r.Files.GetComplete() {
		attempt.Files.WritesLost = old.WritesLost
	}
	if old.GetComplete() {
		attempt.Files.Detail = old.Detail
	}
}
