package nomadclient

import (
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestEitherFileShowsTheSecondClient(t *testing.T) {
	for path, want := range map[string]Client{Only.DropIn(): Only, Second.DropIn(): Second, Second.UnitFile(): Second} {
		root := t.TempDir()
		testkit.WriteFile(t, root+path, "")
		if got := Find(root); got != want {
			t.Errorf("%s: got %v, want %v", path, got, want)
		}
	}
}
