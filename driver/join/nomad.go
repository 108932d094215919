package join

import (
	"bytes"
	"context"
	_ "embed" // for nomadDropInText
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"

	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/joulecloud/joule/driver/internal/cni"
	"github.com/joulecloud/joule/driver/internal/nomadclient"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// The client has directories of its own, so that another Nomad's files stay as they are.
const (
	nomadDir     = "/etc/joule/nomad"
	nomadDataDir = "/var/lib/joule-nomad"
	bundledNomad = "/usr/lib/joule/nomad"
)

const nomadUnitText = `# Written by joule join.
[Unit]
Description=Nomad client (brings this machine its tasks)

[Install]
WantedBy=multi-user.target
`

// nomadDropInText has @NOMAD@ in place of Nomad's program. The package ships the same file, and writes it at an upgrade.
//
//go:embed nomad.conf
var nomadDropInText string

var nomadConfig = template.Must(template.New("").Funcs(template.FuncMap{
	"quote": func(s string) string { return string(hclwrite.TokensForValue(cty.StringVal(s)).Bytes()) },
}).Parse(`# Written by joule join, which replaces it. Put your own settings into another file here.
name       = {{quote .Host}}
region     = {{quote .Region}}
datacenter = {{quote .Datacenter}}
data_dir   = "` + nomadDataDir + `"

disable_update_check = true

# The client dials out, and listens on loopback alone.
bind_addr = "127.0.0.1"
advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
{{- with .Second}}
ports {
  http = {{.Port}}
}
{{- end}}

acl {
  enabled = {{.Acls}}
}
{{if .CaPem}}
tls {
  rpc                    = true
  verify_server_hostname = true
  ca_file                = "` + nomadDir + `/ca.pem"
  cert_file              = "` + nomadDir + `/cert.pem"
  key_file               = "` + nomadDir + `/key.pem"
}
{{end}}
client {
  enabled  = true
  cni_path = {{quote .CNI}}
{{- if .Disk}}

  alloc_dir = "{{.Disk}}/alloc"
{{- end}}

  bridge_network_subnet = {{quote .Subnet}}
{{- with .Second}}

  # The machine's other Nomad client has the defaults. A mapped port would take the traffic of that client's task,
  # and Nomad removes the cgroups below its parent that it doesn't know.
  bridge_network_name = {{quote .Bridge}}
  min_dynamic_port    = 61000
  max_dynamic_port    = 65000
  cgroup_parent       = "/nomad-joule"
{{- end}}

  # A stopped task may finish long requests, such as a model's generation.
  max_kill_timeout = "10m"

  # Above these percentages, Nomad deletes an ended task's output at once.
  gc_disk_usage_threshold  = 95
  gc_inode_usage_threshold = 95

  server_join {
    retry_join     = [{{range .Servers}}{{quote .}}, {{end}}]
    retry_interval = "3s"
  }

  # What the machine's owner keeps: see sell in hostd.hcl.
{{.Reserved}}

  options {
    # Jobs with any other driver would run unpaid, and outside Joule's isolation.
    "driver.allowlist"     = "joule"
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
  }
}

telemetry {
  publish_allocation_metrics = true
}

{{- range .Plugins}}

plugin "{{.}}" {
  config {
    hostd_config = "` + ConfigFile + `"
  }
}
{{- end}}
`))

// plugins are the names under which Nomad starts the driver's program: for tasks, and for GPUs.
var plugins = []string{"nomad-driver-joule", "nomad-device-joule"}

// nomadProgram returns the machine's own Nomad if that is new enough, else the package's, or "".
func nomadProgram(ctx context.Context) string {
	own := firstExisting("/usr/bin/nomad", "/usr/local/bin/nomad")
	version, _ := run(ctx, own, "version")
	var major, minor int
	if _, err := fmt.Sscanf(version, "Nomad v%d.%d", &major, &minor); err == nil && (major > 1 || major == 1 && minor >= 6) {
		return own
	}
	return firstExisting(bundledNomad)
}

func (s *setup) dropInText(ctx context.Context) []byte {
	program := nomadProgram(ctx)
	if s.client == nomadclient.Second { // see chooseClient
		program = bundledNomad
	}
	return []byte(strings.Replace(nomadDropInText, "@NOMAD@", program, 1))
}

// nomadFiles returns the contents of the client's files by path.
func (s *setup) nomadFiles(ctx context.Context, client *joulev1.NomadClient) (map[string][]byte, error) {
	reserved, err := s.cfg.Sell.Reserved()
	if err != nil {
		return nil, err
	}
	subnet, err := s.chooseSubnet(ctx, client.Servers)
	if err != nil {
		return nil, err
	}
	cniDir, _ := cni.Find("") // an earlier step has checked it
	var second *nomadclient.Client
	if s.client == nomadclient.Second {
		second = &s.client
	}
	var config bytes.Buffer
	err = nomadConfig.Execute(&config, struct {
		*joulev1.NomadClient
		Host, CNI, Reserved, Subnet, Disk string
		Plugins                           []string
		Second                            *nomadclient.Client
	}{client, s.cfg.Host, cniDir, reserved.HCL(), subnet.String(), s.disk, plugins, second})
	files := map[string][]byte{nomadDir + "/client.hcl": config.Bytes(), s.client.DropIn(): s.dropInText(ctx)}
	if len(client.CaPem) > 0 {
		files[nomadDir+"/ca.pem"], files[nomadDir+"/cert.pem"], files[nomadDir+"/key.pem"] = client.CaPem, client.CertPem, client.KeyPem
	}
	service := s.client.Unit + ".service"
	if firstExisting(s.client.UnitFile(), "/usr/lib/systemd/system/"+service, "/lib/systemd/system/"+service) == "" {
		files[s.client.UnitFile()] = []byte(nomadUnitText)
	}
	return files, err
}

func (s *setup) startNomad(ctx context.Context) error {
	files, err := s.nomadFiles(ctx, s.nomad)
	if err != nil {
		return err
	}
	paths := slices.Sorted(maps.Keys(files))
	for _, path := range paths {
		mode := fs.FileMode(0o644)
		if strings.HasSuffix(path, "key.pem") {
			mode = 0o600
		}
		if err := s.put(path, files[path], mode); err != nil {
			return err
		}
	}
	if s.nomad.Link { // a host that connected directly has these
		if err := s.remove(nomadDir+"/ca.pem", nomadDir+"/cert.pem", nomadDir+"/key.pem"); err != nil {
			return err
		}
	}
	if err := linkPlugins(); err != nil {
		return err
	}
	return s.keepRunning(ctx, s.client.Unit, "fetches tasks from the operator's servers", paths...)
}

func linkPlugins() error {
	const dir = nomadDataDir + "/plugins"
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	// Tasks' files below it belong to root, so no other user may reach them.
	if err := os.Chmod(nomadDataDir, 0o700); err != nil {
		return err
	}
	for _, name := range plugins {
		if err := os.Symlink("/usr/bin/nomad-driver-joule", filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

// removeNomad stops the client, if Join has set it up. A Nomad that was there before gets its own
// configuration back, and stays stopped.
func (s *setup) removeNomad(ctx context.Context) error {
	nomadUnit, nomadUnitFile, nomadDropIn := s.client.Unit, s.client.UnitFile(), s.client.DropIn()
	if !exists(nomadDropIn) {
		return nil
	}
	s.Say("Stopping %s.", nomadUnit)
	if err := systemctl(ctx, "disable", "--quiet", "--now", nomadUnit); err != nil {
		return err
	}
	// The unit leaves its helper processes running. These fail if there is nothing to clean up.
	_, _ = systemctl(ctx, "kill", "--signal=KILL", nomadUnit), systemctl(ctx, "reset-failed", nomadUnit)
	paths := []string{nomadDataDir, nomadDir, nomadDropIn}
	if unit, _ := os.ReadFile(nomadUnitFile); string(unit) == nomadUnitText {
		paths = append(paths, nomadUnitFile, filepath.Dir(nomadDropIn))
	}
	return errors.Join(s.remove(paths...), systemctl(ctx, "daemon-reload"))
}
