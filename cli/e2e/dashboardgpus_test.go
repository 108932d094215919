package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/driver/gpu/nvmlstub"
	"github.com/joulecloud/joule/tools/sampledata"
)

// trainingOnGPUs takes two GPUs on each of home-lab's hosts.
const trainingOnGPUs = `
job "train" {
  namespace = "acme"
  type      = "batch"
  group "main" {
    count = 2
    constraint { distinct_hosts = true }
    constraint {
      attribute = "${attr.driver.joule.host}"
      regexp    = "desk"
    }
    task "main" {
      driver = "joule"
      config {
        image      = "IMAGE"
        entrypoint = ["/bin/sleep", "600"]
      }
      resources {
        cpu    = 1000
        memory = 64
        device "nvidia/gpu" { count = 2 }
      }
    }
  }
}`

// In tourOfGPUs, a supplier sees its GPUs, earnings, stake and fine on one page. That page is the README's picture.
func tourOfGPUs(t *testing.T) {
	f := ownFixture(t)
	hosts, keys := sampleHosts(t, f)
	f.giveCards(t, &hosts[0], 1, "NVIDIA L40S")
	f.giveCards(t, &hosts[1], 2, "NVIDIA GeForce RTX 4090")
	f.giveCards(t, &hosts[2], 4, "NVIDIA RTX A6000")
	succeed(t, sampledata.WriteWithGPUs(t.Context(), filepath.Join(f.dir, "s1", "data"), "s1", keys))
	f.programs.PluginDir = gpuPluginDir(t, f.dir, f.programs.PluginDir)
	f.startCluster(t, devcluster.Config{Hosts: hosts})
	_, err := f.cluster.NomadAPI.Namespaces().Register(&api.Namespace{Name: "acme"}, nil)
	succeed(t, err)

	r := &tour{f: f, tab: newTab(startChromium(t, filepath.Join(f.dir, "s1.pem")), t, f.cluster.SettlementURL())}
	r.signIn("lab-admin", "--role", "supplier", "--subject", "home-lab")
	r.shows("#hosts", "0 of 2 GPUs.*0 of 4 GPUs")
	image := f.pushFiles(t, "sleep:1", map[string]string{"sleep": testProgram(t, "sleep")})
	f.nomad(t, "job", "run", "-detach", r.file("job.hcl", strings.Replace(trainingOnGPUs, "IMAGE", image, 1)))
	r.shows("#hosts", `2 × .*RTX 4090.*1 task.*2 of 2 GPUs.*\$0\.36 a GPU.*4 × .*RTX A6000.*1 task.*2 of 4 GPUs`)
	r.shows("h1", `^\$[\d.]+ earned today`)
	r.shows(".alerts", `A fine of [\d.]+.JOULE for a host that vanished`)
	r.shows("#stake", "2,000.JOULE; the hosts need")
	r.check("supplier-gpus")
	inTab(r.tab, chromedp.EmulateViewport(1240, 640))
	r.keep("dashboard.png", chromedp.FullScreenshot(100))
}

// giveCards makes a host sell cards that are stubs.
func (f *fixture) giveCards(t *testing.T, host *devcluster.HostSpec, count int, model string) {
	lines := []string{"driver 550.54.15", "cuda 12040"}
	var uuids []string
	for i := range count {
		uuid := fmt.Sprintf("GPU-%s-%d", host.Name, i)
		uuids = append(uuids, uuid)
		lines = append(lines, "gpu "+uuid+" "+model)
	}
	stub := nvmlstub.Build(t, false)
	stub.Set(lines...)
	cdi := filepath.Join(f.dir, host.Name+"-cdi")
	writeGPUSpecs(t, cdi, stub, uuids)
	probe := filepath.Join(filepath.Dir(f.programs.Joule), "joule-gpu-probe")
	host.AgentExtra = fmt.Sprintf("plugin %q {\n  config {\n    hostd_config = %q\n  }\n}\n", gpuDevicePlugin, filepath.Join(f.dir, host.Name, "hostd.hcl"))
	host.HostdExtra = fmt.Sprintf("gpu {\nprobe = %q\nlibrary = %q\ncdi_dirs = [%q]\n}\n", probe, stub.Path, cdi)
}
