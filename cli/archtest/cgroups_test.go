package archtest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

// Tests of several packages make cgroups at once. If one removes their empty parent, another's task can't start.
func TestOnlyTheDoctorRemovesTheParentCgroup(t *testing.T) {
	tidies := regexp.MustCompile(`\b(h|host)\.Tidy\b`)
	for path := range sources(t) {
		name := testkit.Must(filepath.Rel(root, path))
		if !strings.HasPrefix(name, "driver/doctor/") && tidies.Match(testkit.Must(os.ReadFile(path))) {
			t.Errorf("%s removes the parent of all tasks' cgroups", name)
		}
	}
}
