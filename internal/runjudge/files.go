package runjudge

import (
	"fmt"
	"time"

	"github.com/joulecloud/joule/internal/exitcode"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// judgeFiles completes a host's reports once its attempt has ended. Without any report, nothing is known.
func (f *Facts) judgeFiles(attempt *joulev1.RunAttempt) {
	files := attempt.Files
	if files == nil || attempt.Cause == "" || missedClient(attempt) {
		return
	}
	if !files.Complete && f.initHasFinished(attempt) { // the last report was lost
		const exitKilled = 137 // the init keeps no last checkpoint of a killed command
		files.Complete, files.WritesLost = true, attempt.GetExitCode() == exitKilled
		if !files.WritesLost {
			files.SavedUnixMs = attempt.EndedUnixMs
		}
		if attempt.GetExitCode() == 0 { // after a crash, the detail may say what the last save has left out
			files.Detail = ""
		}
	}
	files.WritesLost = files.WritesLost || !files.Complete
}

// initHasFinished reports whether the task's init has passed its command's exit code on, which it does after the last save.
func (f *Facts) initHasFinished(attempt *joulev1.RunAttempt) bool {
	a := f.alloc(attempt)
	if a == nil || attempt.ExitCode == nil || *attempt.ExitCode == exitcode.Incomplete {
		return false
	}
	end := Termination(taskState(a))
	return end != nil && end.Signal == 0
}

// sumFiles sets a run's files. An attempt repeats the work that its predecessor has lost, so only the last one that
// started decides whether the run has lost writes.
func sumFiles(run *joulev1.Run, attempts []*joulev1.RunAttempt) {
	sum := &joulev1.RunFiles{SavedUnixMs: run.Files.GetSavedUnixMs()} // a record drops its oldest attempts
	var last, lastReported *joulev1.RunAttempt
	for _, attempt := range attempts {
		sum.BucketWaitMs += attempt.Files.GetBucketWaitMs()
		if missedClient(attempt) {
			continue
		}
		if attempt.StartedUnixMs != 0 || attempt.Files != nil {
			last = attempt
		}
		sum.SavedUnixMs = max(sum.SavedUnixMs, attempt.Files.GetSavedUnixMs())
		if attempt.Files != nil {
			lastReported = attempt
		}
	}
	if lastReported == nil {
		return
	}
	run.Files = sum
	sum.Detail = last.GetFiles().GetDetail()
	if !run.HasEnded() {
		return
	}
	sum.Complete = last.GetFiles().GetComplete()
	// An attempt without a report has ended while it loaded its files, or its host is of release 0.6.
	isMadeGood := last != lastReported && isFinal(last)
	sum.WritesLost = lastReported.Files.WritesLost && !isMadeGood
}

// DescribeFiles puts a run's or an attempt's files in words; "" if nothing is known. moment formats a time.
func DescribeFiles(files *joulev1.RunFiles, moment func(unixMs int64) string) string {
	var text string
	switch {
	case files == nil:
		return ""
	case files.Complete && files.WritesLost:
		text = "saved without a last checkpoint"
		if files.SavedUnixMs != 0 {
			text += "; the last whole save was at " + moment(files.SavedUnixMs)
		}
	case files.SavedUnixMs == 0 && files.Complete:
		text = "all saved"
	case files.SavedUnixMs == 0:
		text = "no save is known"
	case files.Complete:
		text = "all saved at " + moment(files.SavedUnixMs)
	default:
		text = "last saved at " + moment(files.SavedUnixMs)
	}
	if files.WritesLost {
		text += "; unsaved writes are lost"
	}
	if files.BucketWaitMs > 0 {
		text += fmt.Sprintf("; billed for %v of waiting for the region's bucket", time.Duration(files.BucketWaitMs)*time.Millisecond)
	}
	if files.Detail != "" {
		text += "; its host says: " + files.Detail
	}
	return text
}
