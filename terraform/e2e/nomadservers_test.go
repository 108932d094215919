package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// With the files that the README's commands make, the servers and Nomad accept their configurations.
func TestPrivateNomadFilesAreValid(t *testing.T) {
	t.Parallel()
	nomad, err := exec.LookPath(root(t, "build", "bin", "nomad"))
	if err != nil {
		t.Skip("needs build/bin/nomad: make tools")
	}
	conf := t.TempDir()
	w := newWorkspace(t, map[string]string{"main.tf": `
module "settlement" {
  source        = "MODULES/settlement"
  config_dir    = "` + conf + `"
  servers       = { s1 = { address = "127.0.0.1" } }
  nomad_servers = {}
}
module "supplier" {
  source     = "MODULES/supplier"
  supplier   = "north"
  hosts      = { h1 = {} }
  servers    = values(module.settlement.urls)
  nomad_link = true
}
output "server" { value = module.settlement.files.s1 }
output "host" { value = module.supplier.files.h1 }
`})
	w.apply()

	var server, host map[string]string
	w.output("server", &server)
	w.output("host", &host)
	for _, name := range []string{"server.hcl", "nomad-server.hcl"} {
		w.write(filepath.Join(conf, name), server[filepath.Join(conf, name)])
	}
	script := exec.CommandContext(t.Context(), "sh", "-ec", `umask 077
		nomad tls ca create; nomad tls cert create -server; nomad tls cert create -client
		echo "server { encrypt = \"$(nomad operator gossip keyring generate)\" }" >nomad-gossip.hcl
		cat /proc/sys/kernel/random/uuid >nomad.token
		head -c 32 /dev/urandom | base64 >secrets.key
		nomad config validate nomad-server.hcl nomad-gossip.hcl`)
	script.Dir, script.Env = conf, []string{"PATH=" + filepath.Dir(nomad) + ":" + os.Getenv("PATH")}
	if out, err := script.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	joule(t, conf, "server", "-config", filepath.Join(conf, "server.hcl"), "--check")
	for _, path := range []string{"/etc/joule/hostd.hcl", "/etc/nomad.d/joule.hcl"} {
		if !strings.Contains(host[path], `"127.0.0.1:647"`) {
			t.Errorf("%s lacks the link's address:\n%s", path, host[path])
		}
	}
}
