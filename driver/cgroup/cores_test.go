package cgroup

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestCheckCores(t *testing.T) {
	v2 := map[string]string{"cgroup.controllers": "cpuset cpu\n", "cpuset.cpus.effective": "0-3\n"}
	for _, tt := range []struct {
		name  string
		files map[string]string
		cores string
		want  string // "": they can be had
	}{
		{"v2", v2, "0,2-3", ""},
		{"v1", map[string]string{"cpuacct/cgroup.procs": "", "cpuset/cgroup.procs": "", "cpuset/cpuset.effective_cpus": "0-3\n"}, "1", ""},
		{"a core that isn't there", v2, "3-4", `no core 4, it has 0-3 (got "3-4")`},
		{"no list", v2, "2-1", "must be a list of cores"},
		{"nothing", v2, "", "must be a list of cores"},
		{"v2 without the controller", map[string]string{"cgroup.controllers": "cpu\n"}, "1", "no cpuset controller"},
		{"hybrid without the controller", map[string]string{"unified/cgroup.controllers": "cpuset\n", "cpu/cgroup.procs": ""}, "1", "no cpuset controller"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			h, err := Detect(tree(t, tt.files))
			if err != nil {
				t.Fatal(err)
			}
			if err := h.CheckCores(tt.cores); (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
	if got, err := ParseCores("0-2,5"); err != nil || !slices.Equal(got, []int{0, 1, 2, 5}) {
		t.Errorf("got %v, %v", got, err)
	}
}

// On v1 a group has no core that the parent of all lacks, which was made when the
// host had fewer.
func TestParentHasAllCores(t *testing.T) {
	root := tree(t, map[string]string{
		"cpuacct/cgroup.procs": "", "cpuset/cgroup.procs": "", "cpuset/cpuset.cpus": "0-3\n", "cpuset/cpuset.mems": "0\n",
		"cpuset/joule/cpuset.cpus": "0-1\n", "cpuset/joule/cpuset.mems": "0\n", "cpuset/joule/t/cpuset.cpus": "\n",
	})
	h, err := Detect(root)
	if err != nil {
		t.Fatal(err)
	}
	g, err := h.Group("t")
	if err != nil {
		t.Fatal(err)
	}
	if err := g.SetCores("3"); err != nil {
		t.Fatal(err)
	}
	for file, want := range map[string]string{"joule/cpuset.cpus": "0-3", "joule/t/cpuset.cpus": "3"} {
		if b, err := os.ReadFile(filepath.Join(root, "cpuset", file)); err != nil || strings.TrimSpace(string(b)) != want {
			t.Errorf("%s: got %q, %v, want %q", file, b, err, want)
		}
	}
}
