package nomadguard

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestDirsAreThoseThatNomadWouldUse(t *testing.T) {
	root := testkit.Must(filepath.EvalSymlinks(t.TempDir()))
	t.Chdir(root)
	testkit.NoError(t, os.Mkdir("conf", 0o755), os.Mkdir("big", 0o755), os.Symlink("big", "link"))
	testkit.WriteFile(t, "conf/a.hcl", "data_dir = \"first\"\r\nclient {\n options { \"driver.allowlist\" = \"joule\" }\n}\nclient { enabled = true }\n")
	testkit.WriteFile(t, "conf/b.json", `{"data_dir": "second"}`)
	testkit.WriteFile(t, "conf/c.hcl.bak", `data_dir = "backup"`)
	testkit.WriteFile(t, "own.hcl", "client { alloc_dir = \"link/allocs\" }\nclient { state_dir = \"state\" }\nclient { cni_path = \"/a:/b\" }")
	testkit.WriteFile(t, "own.json", `{"client": {"alloc_dir": "json", "options": {"a": "b"}}}`)
	const usual = "/opt/cni/bin"
	for args, want := range map[string]dirs{
		"-config conf":                      {"second/alloc", "second/client", usual},
		"-config=conf/a.hcl":                {"first/alloc", "first/client", usual},
		"--config conf -config own.hcl":     {"big/allocs", "state", "/a:/b"},
		"-config conf -config own.json":     {"json", "second/client", usual},
		"-data-dir flag -config conf":       {"flag/alloc", "flag/client", usual},
		"-config conf -alloc-dir=a -client": {"a", "second/client", usual},
	} {
		got, err := findDirs(strings.Fields(args))
		want = dirs{filepath.Join(root, want.alloc), filepath.Join(root, want.state), want.cniPath}
		if err != nil || got != want {
			t.Errorf("%s: got %v, %v, want %v", args, got, err, want)
		}
	}
	testkit.WriteFile(t, "broken.hcl", "client {")
	for args, want := range map[string]string{"-client": "no data_dir", "-config broken.hcl": "broken.hcl", "-config missing": "missing"} {
		if _, err := findDirs(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", args, err, want)
		}
	}
}
