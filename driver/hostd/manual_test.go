package hostd

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/joulecloud/joule/cli/manual"
)

// docs/reference/hostd-config.md has every key of hostd.hcl, and its default.
func TestManualHasEveryKey(t *testing.T) {
	manual.CheckNames(t, "docs/reference/hostd-config.md", "hostd.hcl", manual.Keys(reflect.TypeFor[file]()))
	load := func(more string) Config {
		path := filepath.Join(t.TempDir(), "hostd.hcl")
		if err := os.WriteFile(path, []byte("data_dir = \"/x\"\nservers = [\"https://s1:7433\"]\n"+more), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := Load(path)
		if err != nil {
			t.Fatal(err)
		}
		cfg.File = ""
		return cfg
	}
	want := load("gpu {\n}\n")
	got := load(manual.Defaults(t, "docs/reference/hostd-config.md", "hostd.hcl"))
	for _, list := range []*[]string{&got.Images.Insecure, &got.Images.LocalDirs, &got.Isolation.AllowNetworks, &got.Isolation.AllowPaths} {
		if len(*list) == 0 {
			*list = nil
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("defaults in docs/reference/hostd-config.md that are not the code's (-code +page):\n%s", diff)
	}
}
