package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/internal/bucket"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	reportEvery   = 10 * time.Second
	reportTimeout = 3 * time.Second
	// The log tells of a request that has failed for delayMin, and repeats a trouble after sayAgainAfter.
	delayMin      = 20 * time.Second
	sayAgainAfter = 5 * time.Minute
)

// filesState is what the run's record is told, as in joulev1.RunFiles.
type filesState struct {
	SavedUnixMs int64         `json:"saved_unix_ms"`
	IsComplete  bool          `json:"complete"`
	BucketWait  time.Duration `json:"bucket_wait_ns"`
	Detail      string        `json:"detail"`
	Note        string        `json:"note"` // becomes the last Detail
	IsTorn      bool          `json:"torn"` // the last checkpoint was dropped
}

// reporter tells the task's log and the run's record how far the files are saved (rule R3). It is safe for concurrent use.
type reporter struct {
	run *Run

	mu           sync.Mutex
	files        filesState
	isLoaded     bool
	countedUntil time.Time   // earlier time is counted as a wait, or wasn't one
	delaySaidAt  time.Time   // zero: none since the last save
	sent         *filesState // what the servers have
	sentAt       time.Time
}

func (r *reporter) current() filesState {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.files
}

func (r *reporter) update(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

// loaded records that the command may start. From now on, the record counts a lost host as lost writes.
func (r *reporter) loaded(ctx context.Context) {
	r.update(func() { r.isLoaded, r.files.Detail, r.delaySaidAt = true, "", time.Time{} })
	r.send(ctx)
}

// commandRuns records that no time until now counts as a wait.
func (r *reporter) commandRuns() {
	r.update(func() { r.countedUntil = time.Now() })
}

// savedAt records that all writes before a time are saved.
func (r *reporter) savedAt(at time.Time) {
	r.update(func() { r.files.SavedUnixMs = at.UnixMilli() })
}

// setTrouble records why a save has failed, or with "" that it has worked. The log gets each change.
func (r *reporter) setTrouble(ctx context.Context, trouble string) {
	before := r.current().Detail
	r.update(func() { r.files.Detail, r.delaySaidAt = trouble, time.Time{} })
	switch trouble {
	case before:
	case "":
		r.run.say(ctx, "the files are being saved again")
	default:
		r.run.say(ctx, "%s", trouble)
	}
}

// delayed is a presigned.Link's Delayed, with a name for the bucket.
func (r *reporter) delayed(ctx context.Context, name string, since time.Time, cause error) {
	if cause == nil || time.Since(since) < delayMin || ctx.Err() != nil {
		return
	}
	trouble := fmt.Sprintf("waiting for %s since %s, so no files are copied: %v", name, since.UTC().Format("15:04:05 MST"), cause)
	isDue := false
	r.update(func() {
		isDue = time.Since(r.delaySaidAt) >= sayAgainAfter
		if isDue {
			r.files.Detail, r.delaySaidAt = trouble, time.Now()
		}
	})
	if isDue {
		r.run.say(ctx, "%s", trouble)
	}
	r.sendIfDue(ctx)
}

// delayedByRegion also counts the time in which no command ran. Delays that overlap count once.
func (r *reporter) delayedByRegion(ctx context.Context, since time.Time, cause error) {
	refusal, isRefusal := errors.AsType[*bucket.Refusal](cause)
	mayBeTasksFault := isRefusal && refusal.Status == http.StatusBadRequest // as with a wrong MD5
	r.update(func() {
		isIdle := !r.isLoaded || r.run.Ended()
		if isIdle && !mayBeTasksFault {
			r.files.BucketWait += min(time.Since(since), time.Since(r.countedUntil))
		}
		r.countedUntil = time.Now()
	})
	r.delayed(ctx, "the region's bucket", since, cause)
}

// note tells what is unusual about the last save. The record keeps the first note.
func (r *reporter) note(ctx context.Context, text string) {
	r.update(func() { r.files.Note = cmp.Or(r.files.Note, text) })
	r.run.say(ctx, "%s", text)
}

// dropCheckpoint records that the command's last writes to its checkpoint are lost.
func (r *reporter) dropCheckpoint() {
	r.update(func() { r.files.IsTorn = true })
}

// complete sends the last report of a task whose last files are saved.
func (r *reporter) complete(ctx context.Context, ended time.Time) {
	r.update(func() {
		r.files.IsComplete, r.files.Detail = true, r.files.Note
		if !r.files.IsTorn {
			r.files.SavedUnixMs = ended.UnixMilli()
		}
	})
	r.send(ctx)
}

// fail sends the last report of any other task.
func (r *reporter) fail(ctx context.Context, err error) {
	r.update(func() { r.files.Detail = err.Error() })
	r.send(ctx)
}

func (r *reporter) sendIfDue(ctx context.Context) {
	isDue := false
	r.update(func() {
		isDue = (r.sent == nil || *r.sent != r.files) && time.Since(r.sentAt) >= reportEvery
		if isDue {
			r.sentAt = time.Now()
		}
	})
	if isDue {
		r.send(ctx)
	}
}

func (r *reporter) send(ctx context.Context) {
	files := r.current()
	if r.run.ID == "" || !r.run.Config.StoresInBucket() && files.BucketWait == 0 {
		return
	}
	report := &joulev1.RunFiles{SavedUnixMs: files.SavedUnixMs, Complete: files.IsComplete || !r.run.Config.StoresInBucket(),
		WritesLost: files.IsTorn, BucketWaitMs: files.BucketWait.Milliseconds(), Detail: fmt.Sprintf("%.900s", strings.ToValidUTF8(files.Detail, "?"))}
	step, _ := proto.Marshal(&joulev1.VolumeStep{Action: joulev1.VolumeAction_VOLUME_ACTION_REPORT, Files: report}) // the text is UTF-8 now
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	if _, err := r.run.VolumeStep(ctx, step); err == nil { // servers of release 0.6 refuse it
		r.update(func() { r.sent = &files })
	}
}
