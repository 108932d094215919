package jobspec

import (
	"cmp"
	"fmt"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/cuda"
	"github.com/joulecloud/joule/settlement/nomad"
)

// These keys keep the values of --cuda and --compute, which an app's constraints can't tell from its image's.
const (
	typedCUDAMeta    = "joule_least_cuda"
	typedComputeMeta = "joule_least_compute"
)

const diskAttribute, archAttribute = "disk_max_mib", "arch"

// imageCUDA returns the version that the image names, unless the task has no GPU or overrides it.
func (s *Spec) imageCUDA() cuda.Version {
	if s.GPUs == 0 || s.Requires.CUDA != "" || cuda.Disabled(s.Env) {
		return cuda.Version{}
	}
	return cuda.Parse(s.Requires.ImageCUDA)
}

// requirementConstraints are those on the host.
func (s *Spec) requirementConstraints() (out []*api.Constraint) {
	driver := cuda.Parse(s.Requires.CUDA)
	if !driver.Known() {
		driver = s.imageCUDA().LeastDriver()
	}
	if s.GPUs > 0 && driver.Known() {
		out = append(out, nomad.AtLeast(nomad.HostCUDA, driver))
	}
	if s.Requires.LackedArch != "" { // hosts of release 0.7 have no such attribute, and so stay eligible
		out = append(out, Require(archAttribute, "!=", s.Requires.LackedArch))
	}
	if s.Requires.DiskMiB > 0 {
		out = append(out, Require(diskAttribute, ">=", fmt.Sprint(s.Requires.DiskMiB)))
	}
	return out
}

// computeConstraints are those on the card.
func (s *Spec) computeConstraints() []*api.Constraint {
	least := cuda.Parse(s.Requires.Compute)
	if !least.Known() {
		least = cuda.UsualCompute(cmp.Or(cuda.Parse(s.Requires.CUDA), s.imageCUDA()), s.Image)
	}
	if ofImage := s.imageCUDA().LeastCompute(); least.Less(ofImage) {
		least = ofImage
	}
	if !least.Known() {
		return nil
	}
	return []*api.Constraint{nomad.AtLeast(nomad.CardCompute, least)}
}

// cacheBytes estimates what a host's cache must hold. Registries tell only an image's compressed size. Programs and libraries grow
// to about 2.1 times that size. The rest of a very large image is usually a model's weights, which hardly compress.
func (s *Spec) cacheBytes() int64 {
	const growthMax = 16 << 30
	return s.ImageBytes + min(s.ImageBytes/10*11, growthMax) + s.ModelBytes
}

// addRequirements reserves the disk, and tells the ranking and the host what the constraints don't.
func (s *Spec) addRequirements(job *api.Job, group *api.TaskGroup, task *api.Task) {
	if s.Requires.DiskMiB > 0 {
		group.EphemeralDisk = &api.EphemeralDisk{SizeMB: new(max(s.Requires.DiskMiB, *api.DefaultEphemeralDisk().SizeMB))}
	}
	if _, isLarge := hostapi.CacheConstraint(s.cacheBytes()); isLarge {
		job.SetMeta(nomad.SizesMeta, fmt.Sprint(s.ImageBytes, s.ModelBytes))
	}
	if s.Duration > 0 {
		job.SetMeta(nomad.DurationMeta, s.Duration.String())
	}
	for key, value := range map[string]string{nomad.CUDAMeta: s.Requires.ImageCUDA, typedCUDAMeta: s.Requires.CUDA, typedComputeMeta: s.Requires.Compute} {
		if value != "" {
			job.SetMeta(key, value)
		}
	}
	if s.Requires.CUDA != "" {
		task.Env[cuda.DisableVariable] = "true" // or the host would hold the image's requirement against the task
	}
}

// RequirementsOf is the inverse of Spec.Requires, for a job with one task.
func RequirementsOf(job *api.Job) nomad.Requirements {
	r := nomad.Requirements{CUDA: job.Meta[typedCUDAMeta], Compute: job.Meta[typedComputeMeta], ImageCUDA: job.Meta[nomad.CUDAMeta]}
	for _, c := range job.TaskGroups[0].Constraints {
		if c.LTarget == Attribute(diskAttribute) {
			_, _ = fmt.Sscan(c.RTarget, &r.DiskMiB) // other text requires nothing
		}
		if c.LTarget == Attribute(archAttribute) {
			r.LackedArch = c.RTarget
		}
	}
	return r
}
