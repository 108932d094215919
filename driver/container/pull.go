package container

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/image"
)

// progressEvery is how often a long pull reports its progress to the customer.
const progressEvery = 30 * time.Second

// pullTimeout is the error of a pull that exceeded this duration.
type pullTimeout time.Duration

func (t pullTimeout) Error() string {
	return fmt.Sprintf("it wasn't here after %v (image_pull_timeout)", time.Duration(t))
}

// Timeout and Temporary make it a net.Error: see image.IsTransient.
func (t pullTimeout) Timeout() bool   { return true }
func (t pullTimeout) Temporary() bool { return true }

func timeoutOf(req *hostapi.StartRequest) time.Duration {
	if req.PullMs == 0 {
		return hostapi.PullDefault
	}
	return time.Duration(req.PullMs) * time.Millisecond
}

// pull fetches the task's image and reports progress to note. With cached it downloads no
// layers, and only asks the registry which cached image the reference means.
func pull(ctx context.Context, images *image.Store, req *hostapi.StartRequest, cached bool, note func(string)) (*image.Image, error) {
	ref, err := imageRef(req)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	var lastReport time.Time
	waits := ""
	im, err := images.Pull(ctx, image.Request{Ref: ref, TaskDir: filepath.Dir(req.LocalDir), Cached: cached, Customer: req.JobNamespace, Progress: func(p image.Progress) {
		// Called by one goroutine at a time.
		if p.Waits != nil && waits == "" {
			waits = p.Waits.Error()
			note(hostapi.EventImage.Text(fmt.Sprintf("%s: its registry can't serve it now and is asked again: %s", ref, waits)))
		}
		if p.Layers == 0 {
			return
		}
		if lastReport.IsZero() {
			note(fmt.Sprintf("Pulling image %s: %d layers, %s", ref, p.Layers, mib(p.Bytes)))
			lastReport = time.Now()
		} else if time.Since(lastReport) > progressEvery {
			note(fmt.Sprintf("Pulling image %s: %d of %d layers, %s of %s", ref, p.LayersDone, p.Layers, mib(p.BytesDone), mib(p.Bytes)))
			lastReport = time.Now()
		}
	}})
	switch {
	case err != nil:
		return nil, err
	case im.Stale != nil && req.ForcePull:
		images.Release(im)
		return nil, fmt.Errorf("image %q: force_pull wants its registry asked: %w", req.Image, im.Stale)
	case im.Stale != nil:
		note(hostapi.EventImage.Text(fmt.Sprintf("%s is the one last pulled, %s: its registry can't be asked: %v", ref, im.ID, im.Stale)))
	case im.Fetched.Layers > 0:
		note(hostapi.EventImage.Text(fmt.Sprintf("%s pulled in %v: %s, %s", ref, time.Since(began).Round(time.Millisecond), mib(im.Fetched.Bytes), im.ID)))
	default:
		note(hostapi.EventImage.Text(fmt.Sprintf("%s was in the host's cache: %s", ref, im.ID)))
	}
	return im, nil
}

func mib(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }
