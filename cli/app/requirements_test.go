package app

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/cuda"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/nomad"
)

func TestAnAppKeepsItsRequirements(t *testing.T) {
	for want, requires := range map[string]nomad.Requirements{
		">= 12.0":              {ImageCUDA: "12.6"},
		">= 12.0 >= 7.0":       {ImageCUDA: "12.8"},
		">= 12.0 >= 6.1":       {ImageCUDA: "12.8", Compute: "6.1"},
		">= 13.1 >= 7.5":       {CUDA: "13.1"},
		">= 13.0 >= 7.5":       {ImageCUDA: "13.1"},
		">= 13.0 >= 9.0":       {ImageCUDA: "13.0", Compute: "9.0"},
		">= 12.4":              {ImageCUDA: "13.0", CUDA: "12.4"},
		"81920 81920 MiB disk": {ImageCUDA: "13.0", CUDA: nomad.AnyCUDA, DiskMiB: 80 << 10},
	} {
		spec := Default()
		spec.Name, spec.Image, spec.GPU, spec.GPUs, spec.Requires = "chat", "vllm", AnyGPU, 1, requires
		var job api.Job
		text, _ := json.Marshal(spec.job())
		if err := json.Unmarshal(text, &job); err != nil {
			t.Fatal(err)
		}
		group := job.TaskGroups[0]
		var got []string
		for _, c := range append(group.Constraints[1:], group.Tasks[0].Resources.Devices[0].Constraints...) {
			if c.RTarget != cuda.NoSlicePattern {
				got = append(got, c.RTarget)
			}
		}
		if group.EphemeralDisk != nil {
			got = append(got, fmt.Sprint(*group.EphemeralDisk.SizeMB, " MiB disk"))
		}
		read := specOf(&job)
		if strings.Join(got, " ") != want || read.Requires != requires || len(Changes(&spec, read)) > 0 {
			t.Errorf("%+v: got %q, want %q; it is read back as %+v, with changes %v", requires, got, want, read.Requires, Changes(&spec, read))
		}
	}
}

func TestTheDefaultStartLimitFollowsTheSize(t *testing.T) {
	s := Default()
	step := func(what string, change func(), want time.Duration) {
		t.Helper()
		s.Resize(change)
		if s.StartLimit != want {
			t.Errorf("%s: got %v, want %v", what, s.StartLimit, want)
		}
	}
	step("a small image", func() { s.ImageBytes = 100e6 }, 5*time.Minute)
	step("a large one", func() { s.ImageBytes = 3e9 }, 25*time.Minute)
	step("a model", func() { s.Models = []hostapi.Model{{}} }, 80*time.Minute)
	step("its size", func() { s.ModelBytes = 140e9 }, 2*time.Hour)
	s.StartLimit = 10 * time.Minute
	step("a limit from an earlier deploy", func() { s.ImageBytes = 9e9 }, 10*time.Minute)
	s = Default()
	s.StartLimitGiven = true
	step("a typed limit", func() { s.ImageBytes = 9e9 }, 5*time.Minute)
}

func TestAHostsCacheMustHoldTheUnpackedImage(t *testing.T) {
	for compressed, unpacked := range map[int64]int64{12e9: 25.2e9, 100e9: 100e9 + 16<<30} {
		spec := Default()
		spec.ImageBytes = compressed
		want, _ := hostapi.CacheConstraint(unpacked)
		isWanted := func(c *api.Constraint) bool { return strings.Contains(c.LTarget, want[0]) && c.RTarget == want[2] }
		if !slices.ContainsFunc(spec.job().TaskGroups[0].Constraints, isWanted) {
			t.Errorf("%d bytes: the job lacks %q", compressed, want)
		}
	}
}

func TestAnAppKeepsItsEntrypoint(t *testing.T) {
	for _, words := range [][]string{nil, {""}, {"sh", "-c", "echo ${HOME}"}} {
		spec := Default()
		spec.Entrypoint = words
		var job api.Job
		testkit.NoError(t, json.Unmarshal(testkit.Must(json.Marshal(spec.job())), &job))
		if got := specOf(&job).Entrypoint; !slices.Equal(got, words) {
			t.Errorf("got %q, want %q", got, words)
		}
	}
}
