package archtest

import (
	"flag"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the lists in deps; review the difference")

// Each shipped program's outside packages are in a checked-in list, so that a new one shows in a review.
func TestDependenciesAreListed(t *testing.T) {
	for _, program := range shipped {
		linked := outsidePackages(t, program)
		file := filepath.Join("deps", path.Base(program)+".txt")
		if *update {
			if err := os.WriteFile(file, []byte(strings.Join(linked, "\n")+"\n"), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		listed := strings.Fields(string(text))
		if added, removed := missingFrom(listed, linked), missingFrom(linked, listed); len(added)+len(removed) > 0 {
			t.Errorf("%s now links %q, and no longer %q. If that is meant, run go test ./cli/archtest -update", program, added, removed)
		}
	}
}

// outsidePackages returns the packages of other modules that a program links on Linux, sorted.
func outsidePackages(t *testing.T, program string) []string {
	t.Helper()
	list := exec.Command("go", "list", "-deps", "-f", "{{if and .Module (not .Module.Main)}}{{.ImportPath}}{{end}}", module+program)
	list.Env = append(os.Environ(), "GOOS=linux", "GOARCH=amd64", "CGO_ENABLED=1")
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	return slices.Sorted(strings.FieldsSeq(string(out)))
}

// missingFrom returns the wanted names that the list lacks.
func missingFrom(list, wanted []string) []string {
	return slices.DeleteFunc(slices.Clone(wanted), func(name string) bool { return slices.Contains(list, name) })
}
