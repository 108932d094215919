package e2e

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/hostd"
)

// joule runs the built command in a directory.
func joule(t *testing.T, dir string, args ...string) {
	t.Helper()
	program := root(t, "bin", "joule")
	if _, err := os.Stat(program); err != nil {
		t.Skip("needs bin/joule: make build")
	}
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("joule %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// What the settlement module writes is a configuration that servers start from,
// with the certificates that its own commands make.
func TestSettlementFilesPassTheServersCheck(t *testing.T) {
	t.Parallel()
	conf := t.TempDir()
	w := newWorkspace(t, map[string]string{"main.tf": `
module "settlement" {
  source     = "MODULES/settlement"
  config_dir = "` + conf + `"
  nomad      = "https://nomad.example:4646"
  servers = {
    s1 = { address = "10.0.0.1", public_name = "s1.example" }
    s2 = { address = "10.0.0.2", public_name = "203.0.113.2", api_port = 443 }
    s3 = { address = "fd00::3" }
  }
  more_config = <<-EOT
    failover {
      lost_after = "20s"
    }
  EOT
}
output "settlement" { value = module.settlement }
`})
	w.apply()

	var made struct {
		Files        map[string]map[string]string
		URLs         map[string]string
		Certificates map[string]struct{ CA, Cert, Key, Command string }
	}
	w.output("settlement", &made)
	wantURLs := map[string]string{"s1": "https://s1.example:7433", "s2": "https://203.0.113.2:443", "s3": "https://[fd00::3]:7433"}
	if !maps.Equal(made.URLs, wantURLs) {
		t.Errorf("urls: got %v, want %v", made.URLs, wantURLs)
	}
	joule(t, conf, "tls", "ca", "create")
	joule(t, conf, "token", "create", "admin", "--role", "operator", "--file", "tokens.hcl")
	for name, files := range made.Files {
		command := strings.Fields(made.Certificates[name].Command)
		joule(t, conf, command[1:]...)
		config := filepath.Join(conf, "server.hcl")
		w.write(config, files[config])
		joule(t, conf, "server", "-config", config, "--check")
	}
	if len(made.Files) != 3 {
		t.Errorf("got files of %d servers, want 3", len(made.Files))
	}
}

// On loopback there is nobody to keep out: no certificates, no tokens.
func TestLoopbackNeedsNoCertificates(t *testing.T) {
	t.Parallel()
	w := newWorkspace(t, map[string]string{"main.tf": `
module "settlement" {
  source  = "MODULES/settlement"
  servers = { s1 = { address = "127.0.0.1" } }
}
output "settlement" { value = module.settlement }
`})
	w.apply()
	var made struct {
		Files        map[string]map[string]string
		URLs         map[string]string
		Certificates map[string]any
	}
	w.output("settlement", &made)
	if len(made.Certificates) != 0 || made.URLs["s1"] != "http://127.0.0.1:7433" {
		t.Errorf("got certificates %v and url %s, want none and http", made.Certificates, made.URLs["s1"])
	}
	config := filepath.Join(w.dir, "server.hcl")
	w.write(config, made.Files["s1"]["/etc/joule/server.hcl"])
	joule(t, w.dir, "server", "-config", config, "--check")
}

// systemd itself says whether it understands the unit.
func TestServerUnit(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		t.Skip("needs systemd-analyze")
	}
	w := newWorkspace(t, map[string]string{"main.tf": `
module "settlement" {
  source  = "MODULES/settlement"
  servers = { s1 = { address = "127.0.0.1" } }
}
output "files" { value = module.settlement.files["s1"] }
`})
	w.apply()
	var files map[string]string
	w.output("files", &files)
	unit := filepath.Join(w.dir, "joule-server.service")
	w.write(unit, files["/etc/systemd/system/joule-server.service"])
	if out, err := exec.Command("systemd-analyze", "verify", "--man=no", unit).CombinedOutput(); err != nil || strings.Contains(string(out), "joule-server") {
		t.Errorf("systemd-analyze verify: %v\n%s", err, out)
	}
}

// cloud-init gets the same files, and commands that a shell can read.
func TestCloudInit(t *testing.T) {
	t.Parallel()
	w := newWorkspace(t, map[string]string{"main.tf": `
locals {
  package = { url = "https://files.example/joule.deb?a=1&b=2", sha256 = sha256("joule") }
}
module "settlement" {
  source  = "MODULES/settlement"
  package = local.package
  servers = { m = { address = "10.0.0.1" } }
}
module "supplier" {
  source   = "MODULES/supplier"
  package  = local.package
  supplier = "west-dc"
  servers  = ["https://10.0.0.1:7433"]
  hosts    = { m = {} }
}
output "made" {
  value = [for m in [module.settlement, module.supplier] : {
    files = m.files["m"]
    cloud = yamldecode(m.cloud_init["m"])
    first = split("\n", m.cloud_init["m"])[0]
  }]
}
`})
	w.apply()
	var made []struct {
		First string
		Files map[string]string
		Cloud struct {
			WriteFiles []struct{ Path, Content string } `json:"write_files"`
			RunCmd     []string
		}
	}
	w.output("made", &made)
	for i, unit := range []string{"joule-server.service", "joule-hostd.service"} {
		m := made[i]
		written := map[string]string{}
		for _, f := range m.Cloud.WriteFiles {
			written[f.Path] = f.Content
		}
		if m.First != "#cloud-config" || len(written) == 0 || !maps.Equal(written, m.Files) {
			t.Errorf("%s: the first line is %q, and cloud-init writes %v, want %v", unit, m.First, written, m.Files)
		}
		if len(m.Cloud.RunCmd) != 1 || !strings.Contains(m.Cloud.RunCmd[0], unit) {
			t.Fatalf("%s: cloud-init runs %q", unit, m.Cloud.RunCmd)
		}
		if out, err := exec.Command("sh", "-n", "-c", m.Cloud.RunCmd[0]).CombinedOutput(); err != nil {
			t.Errorf("%s: a shell can't read %q: %s", unit, m.Cloud.RunCmd[0], out)
		}
	}
}

func TestSupplierFilesAreHostdsConfiguration(t *testing.T) {
	t.Parallel()
	conf := t.TempDir()
	w := newWorkspace(t, map[string]string{"main.tf": `
module "supplier" {
  source         = "MODULES/supplier"
  supplier       = "west-dc"
  config_dir     = "` + conf + `"
  servers        = ["https://s1.example:7433", "https://s2.example:7433"]
  ca_certificate = file("joule-ca.pem")
  runtimes       = ["crun", "/opt/$${odd}/runc"]
  hosts = {
    dc-1     = { class = "datacenter" }
    "home.2" = {}
  }
  more_config = "images {\n  cache_limit = \"50GiB\"\n}\n"
}
output "supplier" { value = module.supplier }
`})
	joule(t, w.dir, "tls", "ca", "create")
	w.apply()

	var made struct {
		Files  map[string]map[string]string
		Enroll map[string]string
	}
	w.output("supplier", &made)
	for name, class := range map[string]string{"dc-1": "datacenter", "home.2": "crowd"} {
		for path, text := range made.Files[name] {
			if strings.HasPrefix(path, conf) {
				w.write(path, text)
			}
		}
		// Load validates; what joule hostd --check adds is about this machine.
		cfg, err := hostd.Load(filepath.Join(conf, "hostd.hcl"))
		if err != nil {
			t.Fatal(err)
		}
		if cfg.Host != name || cfg.Class != class || len(cfg.Servers) != 2 || cfg.CAFile != filepath.Join(conf, "joule-ca.pem") {
			t.Errorf("%s: got host %q, class %q, servers %q, ca_file %q", name, cfg.Host, cfg.Class, cfg.Servers, cfg.CAFile)
		}
		if want := []string{"crun", "/opt/${odd}/runc"}; !slices.Equal(cfg.Runtimes, want) {
			t.Errorf("%s: got runtimes %q, want %q", name, cfg.Runtimes, want)
		}
		if want := "joule host enroll " + name + " --supplier west-dc --class " + class + " --public-key @" + name + ".pub"; made.Enroll[name] != want {
			t.Errorf("enroll: got %q, want %q", made.Enroll[name], want)
		}
		if plugin := made.Files[name]["/etc/nomad.d/joule.hcl"]; !strings.Contains(plugin, `hostd_config = "`+conf+`/hostd.hcl"`) {
			t.Errorf("Nomad's plugin block doesn't name hostd.hcl:\n%s", plugin)
		}
	}
}

// Each fault is reported at its variable, before anything is made.
func TestModulesRefuseBadInput(t *testing.T) {
	t.Parallel()
	const three = `servers = { s1 = { address = "10.0.0.1" }, s2 = { address = "10.0.0.2" }, s3 = { address = "10.0.0.3" } }`
	const host = "\nsupplier = \"w\"\nhosts = { a = {} }\nservers = [\"https://s1:7433\"]\n"
	for name, c := range map[string]struct{ module, arguments, want string }{
		"two servers":     {"settlement", `servers = { s1 = { address = "10.0.0.1" }, s2 = { address = "10.0.0.2" } }`, "want 1, 3, 5 or 7"},
		"a port":          {"settlement", `servers = { s1 = { address = "10.0.0.1:7433" } }`, "must be an IP address"},
		"an address as":   {"settlement", strings.Replace(three, "10.0.0.3", "10.0.0.2", 1), "the same address and port"},
		"a broken port":   {"settlement", `servers = { s1 = { address = "10.0.0.1", api_port = 0 } }`, "whole numbers from 1 to 65535"},
		"a name":          {"settlement", `servers = { "s 1" = { address = "10.0.0.1" } }`, "a name must be letters"},
		"nomad":           {"settlement", three + "\nnomad = \"nomad:4646\"", "want http://host:port"},
		"a relative path": {"settlement", `servers = { s1 = { address = "10.0.0.1", data_dir = "data" } }`, "data_dir must be an absolute path"},
		"a checksum":      {"settlement", three + "\npackage = { url = \"https://a.example/joule.deb\", sha256 = \"abc\" }", "64 hexadecimal digits"},
		"a class":         {"supplier", strings.Replace(host, "{}", `{ class = "home" }`, 1), "class must be crowd or datacenter"},
		"a host's name":   {"supplier", strings.Replace(host, "a =", `"-a" =`, 1), "a name must be at most 64"},
		"no scheme":       {"supplier", strings.Replace(host, "https://", "", 1), "each must be https://host:port"},
		"a private key":   {"supplier", host + "ca_certificate = \"-----BEGIN CERTIFICATE-----\\n-----BEGIN PRIVATE KEY-----\"", "must never get here"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorkspace(t, map[string]string{"main.tf": "module \"m\" {\nsource = \"MODULES/" + c.module + "\"\n" + c.arguments + "\n}\n"})
			w.must("init", "-no-color")
			code, out := w.run("plan", "-no-color")
			if code != 1 || !strings.Contains(out, c.want) || !strings.Contains(out, "main.tf line") {
				t.Errorf("exit code %d, want 1 and %q at a line of main.tf, got: %s", code, c.want, out)
			}
		})
	}
}
