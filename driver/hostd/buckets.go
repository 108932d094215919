package hostd

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/internal/transfer"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// transferFile is in a task's directory, and says how far its transfers have got.
const transferFile = "transfer.json"

// keptMounts returns the task's volumes and caches whose files stay on the host after it.
func keptMounts(req *hostapi.StartRequest) (volume.Mounts, error) {
	var config batchinit.Config
	_ = json.Unmarshal([]byte(req.Env[batchinit.ConfigVariable]), &config) // the init reports what is malformed
	mounts, err := volume.ParseMounts(config.Volumes)
	if err != nil {
		return nil, fmt.Errorf("%s: volumes: %w", batchinit.ConfigVariable, err)
	}
	if len(mounts) > 0 && (req.Image == "" || req.JobNamespace == "") {
		return nil, fmt.Errorf("%s: volumes: need an image, and Nomad's word of the job's namespace", batchinit.ConfigVariable)
	}
	return slices.DeleteFunc(mounts, func(m volume.Mount) bool { return m.Mode == volume.Results }), nil
}

// reasonOfExit returns why hostd has stopped a task, or that its init has waited in vain for `joule run`; otherwise "".
func (t *task) reasonOfExit(rec *record, code, signal int) string {
	if rec.EndedFirst && signal == 0 && code != batchinit.ExitIncomplete {
		return startcode.Wrap(errors.New(cmp.Or(rec.StopReason, "stopped after its command had ended")), startcode.Finished).Error()
	}
	if rec.IdleStop != "" {
		return cmp.Or(rec.StopReason, rec.IdleStop)
	}
	hasGivenUp := code == batchinit.ExitAbandoned || t.signalled.Load()
	if rec.StopReason != "" || !hasGivenUp || !hasMarker(&rec.Request, batchinit.NoClientFile) {
		return rec.StopReason
	}
	return startcode.Wrap(errors.New("the last attempt got no files from joule run, and didn't start the command"), startcode.NoClient).Error()
}

// noteStop records whether a run's command has ended before its first stop signal. A later hostd could no longer tell.
func (t *task) noteStop() {
	var config batchinit.Config
	_ = json.Unmarshal([]byte(t.record().Request.Env[batchinit.ConfigVariable]), &config) // only a run has one
	if t.signalled.Load() || !config.ClientAfter06 || t.process() == nil || t.hasExited() {
		return
	}
	err := t.save(func(r *record) {
		if !r.Signalled {
			r.Signalled, r.EndedFirst = true, hasMarker(&r.Request, batchinit.EndedFile)
		}
	})
	if err != nil {
		t.log.Error("the stop can't be stored", "error", err)
	}
}

// hasMarker reports whether a task's init has made a file. It doesn't open the file, which the task controls.
func hasMarker(req *hostapi.StartRequest, name string) bool {
	_, err := os.Lstat(filepath.Join(req.LocalDir, name))
	return err == nil
}

// eachServersFailure drops an error's claim that no server has answered, since they may have reported the bucket's fault.
func eachServersFailure(err error) error {
	if unavailable, is := errors.AsType[*session.UnavailableError](err); is {
		return fmt.Errorf("settlement server %w", unavailable.Err)
	}
	return err
}

// transferConfig returns the configuration of a task's init, as it applies to this attempt. A malformed one counts as empty.
func transferConfig(req *hostapi.StartRequest) batchinit.Config {
	var config batchinit.Config
	err := json.Unmarshal([]byte(req.Env[batchinit.ConfigVariable]), &config)
	if err != nil || !req.Init {
		return batchinit.Config{}
	}
	if req.Env["NOMAD_META_joule_retries"] != "" { // `joule retry` has detached the run
		config.ClientHasInput = false
	}
	return config
}

// startTransfers copies a running task's files from and to its buckets, if it has any, until the task or hostd ends.
func (t *task) startTransfers(p container.Proc, req *hostapi.StartRequest) {
	config := transferConfig(req)
	if !config.UsesBuckets() {
		return
	}
	request := func(ctx context.Context, verb, argument string, in io.Reader, out io.Writer) error {
		return container.Stream(ctx, p.Spec(), []string{batchinit.Program, batchinit.Flag, verb, argument}, in, out)
	}
	run := &transfer.Run{
		ID:          req.Env["NOMAD_META_joule_run"],
		Config:      config,
		StateFile:   filepath.Join(t.dir, transferFile),
		MemoryBytes: req.MemoryMiB << 20,
		Bandwidth:   t.d.bucketBandwidth,
		Log:         t.log,
		Namespace:   req.JobNamespace,
		Ranges:      container.RangesOf(p),
		Stopping:    func() bool { return t.signalled.Load() || t.record().Signalled },
		EndedFirst:  func() bool { return t.record().EndedFirst },
		Ended:       func() bool { return hasMarker(req, batchinit.EndedFile) },
		MayStore:    t.mayStore,
		Request:     request,
		Converse: func(ctx context.Context, verb, argument string, in io.Reader, out io.Writer) error {
			input, w, err := os.Pipe() // with a file as its input, a process's end doesn't wait for the input's end
			if err != nil {
				return err
			}
			defer func() { _ = input.Close() }()
			go func() {
				_, _ = io.Copy(w, in) // the request reports input that it lacks
				_ = w.Close()
			}()
			return request(ctx, verb, argument, input, out)
		},
		Sign: func(ctx context.Context, requests []byte) (*joulev1.SignBucketRequestsResponse, error) {
			return t.d.sessions.SignBucketRequests(ctx, t.lease(), requests)
		},
		VolumeStep: func(ctx context.Context, step []byte) (*joulev1.VolumeStepResult, error) {
			result, err := t.d.sessions.TransferVolume(ctx, t.lease(), step)
			return result, eachServersFailure(err)
		},
		Transport: func(roots *x509.CertPool) http.RoundTripper {
			return image.BucketTransport(t.d.cfg.ArtifactHosts, roots)
		},
	}
	ctx, cancel := context.WithCancel(t.d.ctx)
	t.d.wg.Go(func() {
		defer cancel()
		select {
		case <-p.Done():
		case <-ctx.Done():
		}
	})
	t.d.wg.Go(func() {
		defer cancel()
		run.Do(ctx)
	})
}
