package nomad

import (
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/cuda"
)

// The targets of constraints on a host's driver and on a card. Both take the operator "version".
const (
	HostCUDA    = "${attr.driver.joule.gpu.cuda_version}"
	CardCompute = "${device.attr.compute_capability}"
)

// The keys of a job's meta block that tell the ranking what no constraint can.
const (
	CUDAMeta     = "joule_cuda"     // the version that its image was built with
	SizesMeta    = "joule_sizes"    // the bytes of its image, a blank, and the bytes of its models
	DurationMeta = "joule_duration" // for how long it may need its host, such as "6h"
)

// Requirements are what a task asks of a host beyond room. Zero fields ask nothing.
type Requirements struct {
	CUDA      string `json:"cuda,omitempty"`       // the least that the driver must support, or AnyCUDA; it overrides ImageCUDA
	Compute   string `json:"compute,omitempty"`    // the least compute capability
	DiskMiB   int    `json:"disk_mib,omitempty"`   // that the task may fill
	ImageCUDA string `json:"image_cuda,omitempty"` // the version that the image names

	LackedArch string `json:"lacked_arch,omitempty"` // "amd64" or "arm64", if the image is only for the other
}

// AnyCUDA turns an image's requirement off.
const AnyCUDA = "any"

// AtLeast returns the constraint that a target has at least a version.
func AtLeast(target string, v cuda.Version) *api.Constraint {
	return api.NewConstraint(target, api.ConstraintVersion, ">= "+v.String())
}

// LeastVersion is the inverse of AtLeast. It returns the zero value for any other constraint.
func LeastVersion(c *api.Constraint, target string) cuda.Version {
	version, isLeast := strings.CutPrefix(c.RTarget, ">=")
	if c.LTarget != target || c.Operand != api.ConstraintVersion || !isLeast || strings.Count(version, ".") > 1 {
		return cuda.Version{}
	}
	return cuda.Parse(strings.TrimSpace(version))
}

// Wishes are what a group's ranking counts beside prices.
type Wishes struct {
	Images     string // all of the group's, as one text
	ImageBytes int64  // 0: unknown or small
	CUDA       cuda.Version
	Duration   time.Duration // 0: unknown
}

// wishesOf ignores values that it can't read, since they only change the order of the customer's own hosts.
func wishesOf(job *api.Job, g *api.TaskGroup) Wishes {
	w := Wishes{CUDA: cuda.Parse(job.Meta[CUDAMeta])}
	w.Duration, _ = time.ParseDuration(job.Meta[DurationMeta])
	_, _ = fmt.Sscan(job.Meta[SizesMeta], &w.ImageBytes)
	w.ImageBytes = min(max(w.ImageBytes, 0), 1<<40)
	for _, t := range present(g.Tasks) {
		image, _ := t.Config["image"].(string)
		w.Images += image[strings.LastIndex(image, "@")+1:] + " "
	}
	return w
}

// MayNotRun reports whether programs built with a CUDA version may fail on a node that their constraints allow: its
// driver is older, or one of its cards is newer.
func (n *Node) MayNotRun(built cuda.Version) bool {
	for _, c := range n.room.cards {
		if built.Predates(c.compute) {
			return true
		}
	}
	return cuda.Parse(n.room.values[HostCUDA]).Less(built)
}
