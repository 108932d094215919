package demo

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

func has(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(dir, name))
	return err == nil
}

func TestOnlyTheLastDemosFilesAreRemoved(t *testing.T) {
	for _, mine := range []string{"notes.txt", "logs/mine.log", "journal/diary.txt", "failover.json"} {
		t.Run(mine, func(t *testing.T) {
			dir := t.TempDir()
			testkit.WriteFile(t, filepath.Join(dir, "bill.json"), "")
			testkit.WriteFile(t, filepath.Join(dir, "logs/nomad-server.log"), "")
			if err := recordOutput(dir); err != nil {
				t.Fatal(err)
			}
			testkit.WriteFile(t, filepath.Join(dir, mine), "")
			err := clearOutput(dir)
			if !has(dir, mine) {
				t.Errorf("%s was removed", mine)
			}
			if mine == "notes.txt" {
				if err != nil || has(dir, "bill.json") || has(dir, "logs") {
					t.Errorf("got %v, want the last demo's files removed", err)
				}
				return
			}
			top, _, _ := strings.Cut(mine, "/")
			if err == nil || !strings.Contains(err.Error(), top) || !has(dir, "bill.json") {
				t.Errorf("got %v, want a refusal that names %s and changes nothing", err, top)
			}
		})
	}
}
