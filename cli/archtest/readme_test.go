package archtest

import (
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/manual"
)

// Words are counted as `wc -w` does, with code and tables.
func TestReadmeIsShort(t *testing.T) {
	const limit = 800
	words := len(strings.Fields(manual.Page(t, "README.md")))
	if words >= limit {
		t.Errorf("README.md has %d words, want fewer than %d: move details to docs/", words, limit)
	}
}

func TestReadmeBeginsWithThePartsAndTheSetUp(t *testing.T) {
	top, _, _ := strings.Cut(manual.Page(t, "README.md"), "\n## ")
	for _, want := range []string{"task driver", "Raft", "millisecond", "USD", "JOULE", "stakes", "fines", "\nmake demo ", "\nmake test "} {
		if !strings.Contains(top, want) {
			t.Errorf("README.md lacks %q above its first section", want)
		}
	}
}
