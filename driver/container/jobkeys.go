package container

import (
	"errors"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/internal/taskconfig"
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
	err := taskconfig.CheckRanges(k.ShmBytes, k.OOMScoreAdj, k.CPUPeriodUs)
	if k.Init && !image {
		return errors.Join(err, errors.New("init: needs an image"))
	}
	return err
}

// mountInit gives the task the init's program, which `joule ssh` and `joule forward` need in every image.
func (r *Runner) mountInit(t *oci.Task) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t.Mounts = append(t.Mounts, oci.Mount{Source: r.shim, Target: initPath, ReadOnly: true})
}

// imageRef parses the task's image reference and attaches the job's login.
func imageRef(req *hostapi.StartRequest) (image.Ref, error) {
	if err := taskconfig.CheckImage(req.Image, (*taskconfig.Login)(req.Login)); err != nil {
		return image.Ref{}, err
	}
	ref, err := image.ParseRef(req.Image)
	if l := req.Login; err == nil && l != nil {
		ref = ref.With(image.Login{Username: l.Username, Password: l.Password, Optional: l.Optional})
	}
	return ref, err
}
