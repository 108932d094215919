package app

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
)

// releasesMeta is the key of the job's metadata that lists its releases, oldest first. A failed deploy takes its
// entry back together with the job.
const releasesMeta = "joule_releases"

const (
	releasesMax     = 25
	releaseBytesMax = 48 << 10 // of all releases but the last two; Nomad copies the job into every allocation
)

// Release is a version of an app that was deployed.
type Release struct {
	Number  int       `json:"number"`
	By      string    `json:"by"`          // "": not known
	At      time.Time `json:"at,omitzero"` // zero: not known
	Changed []string  `json:"changed"`
	Spec    *Spec     `json:"settings"`
}

// Releases returns the app's releases, oldest first. The last one has its current settings.
func (a *App) Releases() []Release { return releasesOf(a.job) }

func releasesOf(job *api.Job) (list []Release) {
	if job == nil || specOf(job) == nil {
		return nil
	}
	_ = json.Unmarshal([]byte(job.Meta[releasesMeta]), &list) // older versions of joule deploy kept none
	list = slices.DeleteFunc(list, func(r Release) bool { return r.Spec == nil })
	previous := &Spec{}
	if len(list) == 0 && json.Unmarshal([]byte(job.Meta[previousMeta]), previous) == nil {
		list = []Release{{Number: 1, Spec: previous}}
	}
	if current := specOf(job); len(list) == 0 || list[len(list)-1].Spec.version() != current.version() {
		list = appendRelease(list, Release{Spec: current})
	}
	return list
}

func appendRelease(list []Release, r Release) []Release {
	r.Number = 1
	if len(list) > 0 {
		r.Number = list[len(list)-1].Number + 1
	}
	return append(list, r)
}

// recordRelease adds the plan to the releases in its job.
func (p *Plan) recordRelease(by string) {
	list := releasesOf(p.old.good)
	if len(p.Changes) > 0 || len(list) == 0 {
		r := Release{By: by, At: time.Now().UTC().Truncate(time.Second), Spec: specOf(p.job), Changed: []string{"first release"}}
		if len(list) > 0 {
			r.Changed = summarize(p.Changes)
		}
		list = appendRelease(list, r)
	}
	list = list[max(len(list)-releasesMax, 0):]
	for len(list) > 2 && len(encode(list[:len(list)-2])) > releaseBytesMax {
		list = list[1:]
	}
	p.job.Meta[releasesMeta] = encode(list)
}

func encode(list []Release) string {
	b, _ := json.Marshal(list) // plain fields can't fail
	return string(b)
}

// summarize puts changes into few words, without the values of variables.
func summarize(changes []Change) (words []string) {
	const valueMax = 80
	for _, c := range changes {
		to := ShortImage(c.To)
		switch {
		case strings.HasPrefix(c.Setting, "max-hourly"):
		case to == "":
			words = append(words, c.Setting+" removed")
		case strings.HasPrefix(c.Setting, "env "), len(to) > valueMax:
			words = append(words, c.Setting)
		default:
			words = append(words, c.Setting+" "+to)
		}
	}
	return words
}

// withSizeOf returns the settings with the resources of other.
func (s *Spec) withSizeOf(other *Spec) *Spec {
	out := *s
	out.CPU, out.MemoryMiB, out.GPU, out.GPUs, out.Concurrency = other.CPU, other.MemoryMiB, other.GPU, other.GPUs, other.Concurrency
	return &out
}

// sameProgram reports whether two versions differ in no more than their resources.
func sameProgram(a, b *Spec) bool { return a.withSizeOf(b).version() == b.version() }

// RollbackTarget returns the settings of the release with a number; nil if there is none. For 0, it returns the last
// release with another image or configuration, at the current size, or else the previous version.
func (a *App) RollbackTarget(number int) *Spec {
	for _, r := range slices.Backward(a.Releases()) {
		s := r.Spec
		s.Name, s.Namespace, s.Terms, s.Worker = a.Spec.Name, a.Spec.Namespace, a.Spec.Terms, a.Spec.Worker
		if r.Number == number {
			return s
		}
		if number == 0 && !sameProgram(s, a.Spec) {
			return s.withSizeOf(a.Spec)
		}
	}
	if number == 0 {
		return a.Previous
	}
	return nil
}
