package container

import (
	"errors"
	"fmt"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/shim"
)

// initPath is where a task finds its init.
const initPath = "/sbin/" + shim.InitName

// applyJobKeys copies a job's Docker and Podman options to t.
func applyJobKeys(t *oci.Task, k *hostapi.JobKeys) {
	t.ShmBytes, t.Groups, t.Labels, t.OOMScoreAdj, t.CPUPeriod, t.Terminal = k.ShmBytes, k.Groups, k.Labels, k.OOMScoreAdj, k.CPUPeriodUs, k.Terminal
	for _, m := range k.Tmpfs {
		t.Tmpfs = append(t.Tmpfs, oci.Tmpfs{Target: m.TaskPath, Bytes: m.Bytes, Mode: m.Mode})
	}
}

// checkJobKeys validates a job's Docker and Podman options.
func checkJobKeys(k *hostapi.JobKeys, image bool) error {
	var errs []error
	for _, f := range []struct {
		name     string
		v, least int64
		most     int64
	}{{"shm_size", k.ShmBytes, 0, 1 << 46}, {"oom_score_adj", int64(k.OOMScoreAdj), 0, 1000}, {"cpu_cfs_period", k.CPUPeriodUs, 0, 1_000_000}} {
		if f.v < f.least || f.v > f.most {
			errs = append(errs, fmt.Errorf("%s: must be from %d to %d (got %d)", f.name, f.least, f.most, f.v))
		}
	}
	if k.CPUPeriodUs > 0 && k.CPUPeriodUs < 1000 {
		errs = append(errs, fmt.Errorf("cpu_cfs_period: must be at least 1000 µs (got %d)", k.CPUPeriodUs))
	}
	if k.Init && !image {
		errs = append(errs, errors.New("init: needs an image"))
	}
	return errors.Join(errs...)
}

// mountInit gives the task the init's program, which `joule ssh` and `joule forward` need in every image.
func (r *Runner) mountInit(t *oci.Task) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t.Mounts = append(t.Mounts, oci.Mount{Source: r.shim, Target: initPath, ReadOnly: true})
}

// imageRef parses the task's image reference and attaches the job's login.
func imageRef(req *hostapi.StartRequest) (image.Ref, error) {
	ref, err := image.ParseRef(req.Image)
	if l := req.Login; err == nil && l != nil {
		if !ref.MatchesServer(l.Server) {
			return ref, fmt.Errorf("auth.server_address: the image comes from another registry (got %q for image %q)", l.Server, req.Image)
		}
		ref = ref.With(image.Login{Username: l.Username, Password: l.Password, Optional: l.Optional})
	}
	return ref, err
}
