package archtest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

// Tests of several packages make cgroups at once. If one test removes the empty parent, a task of another can't start.
func TestOnlyTheDoctorCommandRemovesTheParentCgroup(t *testing.T) {
	for path := range sources(t) {
		name := testkit.Must(filepath.Rel(root, path))
		if name == "cli/joule/doctor_linux.go" {
			continue
		}
		source := string(testkit.Must(os.ReadFile(path)))
		usesCgroups := strings.HasPrefix(name, "driver/cgroup/") || strings.Contains(source, `"`+module+`driver/cgroup"`)
		if usesCgroups && strings.Contains(source, ".Tidy") {
			t.Errorf("%s removes the parent of all tasks' cgroups", name)
		}
	}
}
