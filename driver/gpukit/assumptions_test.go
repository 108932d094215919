package gpukit

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestAssumptions(t *testing.T) {
	t.Parallel()
	for want, machine := range map[Verdict]struct {
		brand, pyTorch, hook string
		mode                 os.FileMode
		exit                 int
	}{
		OK:      {"NVIDIA", "2.11.0+cu128 12.8 7.5", "createContainer", 0o644, ExitAgree},
		Differs: {"GeForce", "2.10.0 12.8 7.5", "createRuntime", 0o640, ExitDiffer},
	} {
		t.Run(string(want), func(t *testing.T) {
			t.Parallel()
			r := newRig(t, false)
			r.cfg.LoadProgram, r.cfg.Python = "", filepath.Join(r.dir, "python")
			library := filepath.Join(r.dir, "library")
			r.file("library")
			r.file("smi-query", "    Product Brand      : "+machine.brand)
			r.file("python", "#!/bin/sh", "echo "+machine.pyTorch)
			r.file("cdi/nvidia.yaml", string(testkit.Must(os.ReadFile(r.dir+"/cdi/nvidia.yaml"))),
				"    mounts: [{hostPath: "+library+", containerPath: /library}]",
				"    hooks: [{hookName: "+machine.hook+", path: /bin/true, args: [hook, enable-cuda-compat]}]")
			testkit.NoError(t, os.Chmod(r.cfg.Python, 0o755), os.Chmod(library, machine.mode))
			r.change = func(lines []string) []string {
				if want == Differs {
					lines = append(lines, "mem "+card+" 8192 2000")
				}
				return slices.DeleteFunc(lines, func(line string) bool { return want == Differs && strings.HasPrefix(line, "sample ") })
			}
			expect(t, r.run(), machine.exit, map[string]Verdict{
				"an idle card gives samples of 0 % / Joule assumes":                  want,
				"a card without programs isn't taken for occupied / Joule assumes":   want,
				"a desktop card is recognised by its name / Joule assumes":           want,
				"PyTorch runs on the cards that placement chooses / Joule assumes":   want,
				"everybody may read the driver's files / Joule assumes":              want,
				"only enable-cuda-compat selects an image's libcuda / Joule assumes": want,
			})
		})
	}
}

func TestAssumptionsAboutALoad(t *testing.T) {
	t.Parallel()
	r := newRig(t, false)
	hasRun := false
	r.change = func(lines []string) []string {
		var out []string
		for _, line := range lines {
			var uuid string
			var stamp, percent uint64
			if scanDevice(line, "sample", &uuid, &stamp, &percent) {
				line = fmt.Sprintf("sample %s %d %d", uuid, stamp*1000, percent) // ns
			}
			hasRun = hasRun || strings.HasPrefix(line, "process ")
			out = append(out, line)
		}
		if hasRun {
			out = append(out, "mem "+card+" 8192 8000")
		}
		return out
	}
	expect(t, r.run(), ExitDiffer, map[string]Verdict{
		"the stamps of samples count microseconds / Joule assumes":         Differs,
		"a program's memory is free within 3 s of its end / Joule assumes": Differs,
	})
}
