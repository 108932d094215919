package e2e

import (
	"os/exec"
	"path/filepath"
	"testing"
)

// A client that restarts without a task's driver leaves that task running unmanaged.
func TestPackageLeavesAnOwnClientItsDrivers(t *testing.T) {
	postinst := filepath.Join(packageNeeds(t), "tools/nfpm/files/postinst")
	const config = "etc/nomad.d/a.hcl"
	for _, tc := range []struct {
		name     string
		files    map[string]string
		isClosed bool
	}{
		{"no client has run", map[string]string{config: `data_dir = "/d"`}, true},
		{"a client has run", map[string]string{config: `data_dir = "/d"`, "d/client/state.db": ""}, false},
		{"with a state_dir", map[string]string{config: "data_dir = \"/d\"\nclient {\n  state_dir = \"/s\"\n}\n", "s/state.db": ""}, false},
		{"in Nomad's usual directory", map[string]string{"opt/nomad/data/client/state.db": ""}, false},
		{"an agent runs, with files elsewhere", map[string]string{"proc/7/comm": "nomad\n"}, false},
		{"the client is Joule's", map[string]string{config: "data_dir = \"/d\"\nplugin \"nomad-driver-joule\" {}\n", "d/client/state.db": ""}, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := newDebian(t)
			d.write("var/lib/joule/x", "")
			for name, text := range tc.files {
				d.write(name, text)
			}
			cmd := exec.CommandContext(t.Context(), postinst, "configure")
			cmd.Env = []string{"PATH=/usr/bin:/bin", "DPKG_ROOT=" + d.root}
			out, err := cmd.CombinedOutput()
			if got := d.exists("etc/nomad.d/joule-drivers.hcl"); err != nil || got != tc.isClosed {
				t.Errorf("other drivers are disabled: %v, want %v (%v):\n%s", got, tc.isClosed, err, out)
			}
			if got := d.exists("var/lib/joule/plugin-links"); got != tc.isClosed {
				t.Errorf("the plugin is linked: %v, want %v:\n%s", got, tc.isClosed, out)
			}
		})
	}
}
