// Package transfer copies a task's /in, /checkpoint and /out from and to the customer's bucket, and its volumes from and to
// the region's. It is hostd's side of `joule run`.
//
// The servers sign each request, so the host never has the bucket's key. The task's init reads and writes the files,
// so root opens no path that the task controls.
package transfer

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/internal/rangecache"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/presigned"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	pollEvery = 100 * time.Millisecond
	// saveEvery is how often progress is recorded, and so how much work a restart of hostd repeats.
	saveEvery = 2 * time.Second
	// stepTries is how often a step is tried whose fault is not the bucket's last word.
	stepTries = 3
	// How long a failing request is repeated. The task is billed meanwhile, but at its end it has more to lose.
	loadPatience, storePatience = 2 * time.Minute, 15 * time.Minute
)

// Run is the transfers of one task.
type Run struct {
	ID          string // of the run, which its retries keep
	Config      batchinit.Config
	StateFile   string
	MemoryBytes int64 // the task's, which bounds the buffers
	Bandwidth   presigned.Bandwidth
	Log         *slog.Logger
	Namespace   string            // of the job
	Ranges      *rangecache.Cache // of the host; may be nil

	Ended      func() bool // the command has ended
	Stopping   func() bool // the task has got its stop signal
	EndedFirst func() bool // its command had ended by then; it may be nil
	// MayStore says whether the command's files are fit to be stored. If not, hostd ends the task. It may be nil.
	MayStore func(ctx context.Context) bool
	// Request makes a request of the task's init.
	Request func(ctx context.Context, verb, argument string, in io.Reader, out io.Writer) error
	// Converse is Request for an input that stays open: it returns as soon as the request has ended.
	Converse func(ctx context.Context, verb, argument string, in io.Reader, out io.Writer) error
	// Sign has a server presign encoded BucketRequests. It waits for a server, so its errors are final.
	Sign func(ctx context.Context, requests []byte) (*joulev1.SignBucketRequestsResponse, error)
	// VolumeStep has a server carry out an encoded VolumeStep. It waits for a server too.
	VolumeStep func(ctx context.Context, step []byte) (*joulev1.VolumeStepResult, error)
	// Transport reaches the bucket. Without roots, it trusts the system's CAs.
	Transport func(roots *x509.CertPool) http.RoundTripper

	s3       *client
	state    state
	volumes  []*mounted
	reporter *reporter

	hasOlderInit bool // it can't take archives and volumes in one pause
}

// state is what a restarted hostd needs to go on.
type state struct {
	In     inProgress  `json:"in"`
	Loaded bool        `json:"loaded"` // the command may have started
	Out    outProgress `json:"out"`

	Checkpoint       string `json:"checkpoint"`        // the fingerprint of the one in the bucket
	SavesOut         bool   `json:"saves_out"`         // /out is saved with the checkpoint
	SavedOut         string `json:"saved_out"`         // its fingerprint
	Slot             string `json:"slot"`              // of its archive
	CheckpointUpload string `json:"checkpoint_upload"` // the ID of an archive's unfinished upload
	UploadSlot       string `json:"upload_slot"`       // of that archive; "": it is the checkpoint's
	Staged           staged `json:"staged"`
	InDoubt          bool   `json:"in_doubt"` // the bucket may have newer archives than these fields say

	// These record last snapshots, after which the volumes may have other writers.
	VolumesStored bool `json:"volumes_stored"`
	Rescued       bool `json:"rescued"`

	Files filesState `json:"files"`
}

// save needs no fsync, because a power failure ends the task too.
func (r *Run) save() error {
	r.state.Files = r.reporter.current()
	return statefile.Put(r.StateFile, &r.state)
}

// Do loads the task's files, lets its command start, saves its checkpoints, stores its results, and lets it end. If ctx
// ends first, another Do with the same StateFile goes on from there.
func (r *Run) Do(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.reporter = &reporter{run: r}
	r.s3 = newClient(ctx, r)
	r.volumes = r.mountVolumes(ctx, r.Config.Volumes)
	err := r.do(ctx)
	if err == nil || ctx.Err() != nil {
		return
	}
	r.say(ctx, "%v", err)
	r.reporter.fail(ctx, err)
	if err := r.tell(ctx, batchinit.Failed); err != nil {
		r.Log.Warn("can't tell the task that its transfer failed", "error", err)
	}
}

func (r *Run) do(ctx context.Context) error {
	saved, err := statefile.Read[state](r.StateFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if saved != nil {
		r.state, r.reporter.files = *saved, saved.Files
	}
	if !r.state.Loaded {
		if err := r.load(ctx); err != nil {
			return err
		}
	}
	r.reporter.loaded(ctx)
	if err := r.tell(ctx, batchinit.Loaded); err != nil && !r.Ended() { // a short command's end may kill the request
		return err
	}
	if !r.Config.StoresInBucket() {
		return nil
	}
	if err := r.awaitCommand(ctx); err != nil {
		return err
	}
	if !r.mayStore(ctx) {
		return nil
	}
	if err := r.store(ctx); err != nil {
		return err
	}
	if err := r.tell(ctx, batchinit.Stored); err != nil { // the task's end may kill the request
		r.Log.Info("no answer to the last message", "error", err)
	}
	return nil
}

func (r *Run) load(ctx context.Context) error {
	r.s3.Patience = loadPatience
	if r.spansBuckets() {
		if err := r.restoreBeforeVolumes(ctx); err != nil {
			return err
		}
	}
	if err := r.loadVolumes(ctx); err != nil {
		return err
	}
	for _, step := range []struct {
		wanted bool
		area   string
		do     func(context.Context) error
	}{
		{r.Config.BucketOut, bucket.Out, r.prepareOutput},
		{r.Config.CheckpointEvery > 0, bucket.Checkpoint, r.restoreCheckpoint},
		{r.Config.BucketIn, bucket.In, r.download},
	} {
		if !step.wanted {
			continue
		}
		if err := repeat(ctx, step.do); err != nil {
			return fmt.Errorf("--%s: %w", step.area, err)
		}
	}
	r.state.Loaded = true
	return r.save()
}

// awaitCommand returns when the command has ended, and saves its checkpoints until then.
func (r *Run) awaitCommand(ctx context.Context) error {
	r.s3.Patience = loadPatience
	every := max(r.Config.CheckpointEvery, r.Config.VolumesEvery, time.Second)
	trouble := ""
	for last := time.Now(); !r.Ended(); {
		r.reporter.setTrouble(ctx, trouble) // only now, because the command's end also breaks a copy off
		r.reporter.sendIfDue(ctx)
		if time.Since(last) >= every {
			trouble = ""
			if err := r.saveRunning(ctx); err != nil {
				trouble = err.Error()
			}
			last = time.Now()
		}
		if !machine.Sleep(ctx, pollEvery) {
			return ctx.Err()
		}
	}
	return nil
}

func (r *Run) mayStore(ctx context.Context) bool { return r.MayStore == nil || r.MayStore(ctx) }

// saveRunning saves a running command's files. It leaves a failure to the next time.
func (r *Run) saveRunning(ctx context.Context) error {
	if r.Config.CheckpointEvery+r.Config.VolumesEvery > 0 && !r.mayStore(ctx) {
		return nil
	}
	var checkpointErr, volumesErr error
	isWithVolumes := r.spansBuckets() && !r.hasOlderInit
	if r.Config.CheckpointEvery > 0 && !isWithVolumes {
		answer, err := r.saveCheckpoint(ctx, batchinit.SaveRequest{})
		if err == nil && answer.Skipped != "" {
			err = errors.New(answer.Skipped)
		}
		if err != nil {
			checkpointErr = fmt.Errorf("no new checkpoint was saved: %w", err)
		}
	}
	if len(r.savedVolumes(false)) > 0 && !r.Stopping() {
		volumesErr = r.saveVolumes(ctx)
	}
	return errors.Join(checkpointErr, volumesErr, r.save())
}

// inParallel gives a task's pieces as much of hostd's memory as the task has paid for, within the pipeline's bounds.
func (r *Run) inParallel(ctx context.Context, feed func(*presigned.Pipeline) error) error {
	return presigned.InParallel(ctx, r.MemoryBytes, feed)
}

// repeat tries a step again, which goes on from its recorded progress.
func repeat(ctx context.Context, step func(context.Context) error) error {
	for try := 1; ; try++ {
		err := step(ctx)
		if err == nil || presigned.IsFinal(err) || try == stepTries {
			return err
		}
		if !machine.Sleep(ctx, time.Second) {
			return err
		}
	}
}
