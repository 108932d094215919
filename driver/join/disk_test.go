package join

import (
	"fmt"
	"strings"
	"testing"
)

func TestADataDirMustSurviveARestart(t *testing.T) {
	for _, dir := range []string{"/dev/shm", "/dev"} {
		if _, err := checkDataDir(t.Context(), dir); !strings.Contains(fmt.Sprint(err), "is in memory") {
			t.Errorf("%s: got %v", dir, err)
		}
	}
}
