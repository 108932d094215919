package e2e

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
)

// checkedJob is a job file for Docker and Consul, with only the driver's name changed.
const checkedJob = `job "shop" {
  update {
    min_healthy_time  = "1s"
    healthy_deadline  = "DEADLINE"
    progress_deadline = "0"
  }
  group "web" {
    network {
      hostname = "shop"
      port "http" {
        static = 8080
      }
    }
    service {
      provider = "consul"
      port     = "http"
      check {
        type     = "http"
        path     = "/${NOMAD_JOB_NAME}.html"
        interval = "1s"
        timeout  = "5s"
      }
      check {
        type         = "http"
        address_mode = "alloc"
        port         = 8081
        path         = "/shop.html"
        interval     = "1s"
        timeout      = "5s"
      }
    }
    task "web" {
      driver       = "joule"
      kill_timeout = "1s"
      identity { file = true }
      config {
        image   = "IMAGE"
        command = "/bin/sh"
        args    = ["-c", "cd /tmp; echo >PAGE; httpd -p 8081; exec httpd -f -p 8080"]
        ports   = ["http"]
      }
      resources { memory = 32 }
    }
    task "upload" {
      driver = "joule"
      lifecycle { hook = "poststop" }
      config {
        image   = "IMAGE"
        command = "/bin/sleep"
        args    = ["0"]
      }
      resources { memory = 32 }
    }
  }
}
`

// The test runs alone, for the reason that TestCurrentNomadBehindTheFront gives.
func TestAJobsSafeguardsHold(t *testing.T) {
	t.Run("packaged Nomad", func(t *testing.T) { keepsSafeguards(t, ownFixture(t)) })
	t.Run("current Nomad", func(t *testing.T) {
		current := currentNomad(t)
		f := ownFixture(t)
		f.programs.Nomad = current
		keepsSafeguards(t, f)
	})
}

func keepsSafeguards(t *testing.T, f *fixture) {
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		t.Skip("needs busybox-static")
	}
	network := newNetwork()
	if network.missing != "" {
		t.Skip(network.missing)
	}
	hosts := withBasePrice(devcluster.TwoHosts()[:1])
	hosts[0].ClientExtra = strings.NewReplacer(bridgeName, "joule-checks", bridgeSubnet, "10.203.119.0/24").Replace(network.client()) // bridgeCluster may run too
	succeed(t, os.Remove(f.dir))
	f.dir, err = os.MkdirTemp("", "") // Nomad makes no secrets/api.sock below a longer path
	succeed(t, err)
	claimProcesses(t, f.dir)
	f.startCluster(t, devcluster.Config{Hosts: hosts})
	succeed(t, f.cluster.Seed(t.Context()))
	image := f.pushImageOf(t, "busybox:1", nil, map[string]string{"busybox": busybox, "sh": "busybox", "httpd": "busybox", "sleep": "busybox"})
	s := invite(t, f, "ann", "5")
	write := func(edits ...string) {
		text := strings.NewReplacer(append(edits, "IMAGE", image)...).Replace(checkedJob)
		succeed(t, os.WriteFile(filepath.Join(s.dir, "shop.hcl"), []byte(text), 0o600))
	}

	write("PAGE", "shop.html", "DEADLINE", "2m", "ports ", "prots ")
	s.says(255, `task "web": config: prots: the driver has no such key`, "job plan shop.hcl")
	write("PAGE", "shop.html", "DEADLINE", "2m")
	s.nomad(0, "Status += successful", "job run shop.hcl")
	usesItsSocket(t, f)
	write("PAGE", "other.html", "DEADLINE", "15s") // it listens, but its page is missing
	s.nomad(1, "Status += failed", "job run shop.hcl")
	const newest = `$(nomad job allocs -t '{{range .}}{{if eq .JobVersion 1}}{{.ID}}{{end}}{{end}}' shop)`
	s.nomad(0, "(?s)the task answered 404 Not Found.*the task answered 404 Not Found", "alloc checks "+newest)

	s.nomad(0, "", "job stop -purge -detach shop")
	eventually(t, nomadWait, "the poststop task of each version", func() error {
		if leases := f.operator(t, "lease", "list"); strings.Count(leases, "/upload") != 2 {
			return fmt.Errorf("got\n%s", leases)
		}
		return nil
	})
}

// usesItsSocket calls Nomad's API as the job's running task would, if it had a token that allows everything.
func usesItsSocket(t *testing.T, f *fixture) {
	dirs, _ := filepath.Glob(filepath.Join(filepath.Dir(f.cluster.Hosts[0].DataDir()), "nomad", "alloc", "*", "web", "secrets"))
	if len(dirs) != 1 {
		t.Fatalf("got the directories %q, want one", dirs)
	}
	if !exists(filepath.Join(dirs[0], "nomad_token")) {
		t.Error("the task's identity block has no effect")
	}
	socket := filepath.Join(dirs[0], "api.sock")
	client, err := api.NewClient(&api.Config{Address: "http://localhost", SecretID: f.cluster.NomadToken, Namespace: "ann", HttpClient: &http.Client{
		Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", socket) }}}})
	succeed(t, err)
	_, _, putErr := client.Variables().Create(&api.Variable{Path: "nomad/jobs/shop", Items: api.VariableItems{"a": "b"}}, nil)
	_, _, stopErr := client.Jobs().Deregister("shop", false, nil)
	_, _, dispatchErr := client.Jobs().Dispatch("shop", nil, nil, "", nil)
	for _, err := range []error{putErr, stopErr, dispatchErr} {
		if text := fmt.Sprint(err); !strings.Contains(text, "403") || !strings.Contains(text, "through secrets/api.sock") {
			t.Errorf("a write through secrets/api.sock: got %v, want a refusal", err)
		}
	}
}
