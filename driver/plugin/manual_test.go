package plugin

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/joulecloud/joule/cli/manual"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin/agenttest"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

var attributeLiteral = regexp.MustCompile(`"(\.[a-z][a-z_.]*)"`)

// docs/reference/attributes.md has every attribute that a host can publish.
func TestManualHasEveryAttribute(t *testing.T) {
	memory, mig := uint64(1), true
	fp := describe(&hostapi.HostInfo{DownloadMbit: 100, SellsUntil: time.Now(),
		ProtocolVersion: hostapi.Version, Runtimes: map[string]string{"NAME": "1"}, RuntimeFaults: map[string]string{"NAME": "x"},
		Buckets: true, Volumes: true, ZstdVolumes: true, InputFallback: true, StopIdle: true, RefusedBucket: "x", Postgres: true, StrictCap: true, NomadGuard: true, ImagesFault: "x", Metering: "x", Supplier: "x", DiskMax: 1, CacheMiB: 10 << 10, Pause: hostapi.PauseState{Paused: true, Until: time.Unix(1, 0)},
		OnlineSince: time.Unix(1, 0), Offer: &hostapi.Prices{},
		GPU: &hostapi.GPUInfo{CUDAVersion: "12.8", Metering: "x", DriverVersion: "x", Problems: []string{"x"}, Faulty: []string{"x"},
			Devices: []hostapi.GPUDevice{{UUID: "a", Model: "x", MemoryMiB: &memory, MIG: &mig}}},
	}, nil, nil)
	manual.CheckNames(t, "docs/reference/attributes.md", "attributes", slices.Collect(maps.Keys(fp.Attributes)))
	// An attribute that the code knows and this host hasn't would be missed.
	for _, file := range []string{"fingerprint.go", "gpu.go"} {
		src, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range attributeLiteral.FindAllSubmatch(src, -1) {
			if !slices.ContainsFunc(slices.Collect(maps.Keys(fp.Attributes)), func(name string) bool { return strings.Contains(name, string(m[1])) }) {
				t.Errorf("%s has the attribute %s, which this test's host lacks: give it to the host here", file, m[1])
			}
		}
	}
}

// keysOf are the names of an object's attributes and blocks, with those inside.
func keysOf(s *nomadpb.Spec) (keys []string) {
	for name, field := range s.GetObject().GetAttributes() {
		keys = append(keys, name)
		for _, block := range []*nomadpb.Spec{field.GetBlockValue().GetNested(), field.GetBlockList().GetNested()} {
			keys = append(keys, keysOf(block)...)
		}
	}
	return keys
}

// docs/reference/job-config.md has every key of a task's config.
func TestManualHasEveryKey(t *testing.T) {
	page := manual.Page(t, "docs/reference/job-config.md")
	keys := keysOf(taskConfigSpec())
	if len(keys) < 80 {
		t.Fatalf("got %d keys", len(keys))
	}
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		if !regexp.MustCompile("`[^`\n]*\\b" + key + "\\b[^`\n]*`").MatchString(page) {
			t.Errorf("docs/reference/job-config.md is without %s", key)
		}
	}
}

// The README's job is valid HCL, and the driver accepts its config. tools/freshmachine runs it.
func TestReadmeJobIsValid(t *testing.T) {
	job := regexp.MustCompile("(?s)```hcl\n(.*?)```").FindStringSubmatch(manual.Page(t, "README.md"))
	if job == nil {
		t.Fatal("README.md has no job")
	}
	_, diags := hclsyntax.ParseConfig([]byte(job[1]), "README.md", hcl.InitialPos)
	if diags.HasErrors() {
		t.Fatal(diags)
	}
	config := regexp.MustCompile(`(?s)driver = "joule"\s+config \{\n(.*?)\}`).FindStringSubmatch(job[1])
	if config == nil {
		t.Fatalf("the job has no config for this driver:\n%s", job[1])
	}
	var got TaskConfig
	agenttest.Parse(t, taskConfigSpec(), config[1], &got)
	if err := got.Validate(); err != nil {
		t.Error(err)
	}
}
