package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// A page that somebody has open goes on to work when the host that serves it falls silent:
// its next click is answered by another, without an error and without a reload.
func TestPageSurvivesItsHost(t *testing.T) {
	needChromium(t)
	f := ownCluster(t, devcluster.Config{Hosts: devcluster.TwoHosts()})
	for _, h := range f.cluster.Hosts {
		f.takesWork(t, h)
	}
	job, _ := f.submit(t, f.page(t, func(j *api.Job) {
		j.Constraints = []*api.Constraint{api.NewConstraint("", "distinct_hosts", "true")}
		j.TaskGroups[0].Count = pointer(2)
	}))
	gateway, certFile := f.secureGateway(t)
	pool := f.whole(t, job, "")

	ctx := startChromium(t, certFile, "MAP *."+gatewayDomain+" 127.0.0.1")
	_, port, _ := strings.Cut(gateway, ":")
	url := fmt.Sprintf("https://main--%s--acme.%s:%s/", job, gatewayDomain, port)
	if err := chromedp.Do(ctx, chromedp.Navigate(url), chromedp.WaitVisible("#ask")); err != nil {
		t.Fatalf("%s: %v", url, err)
	}
	clicks := 0
	served := func(by string) {
		t.Helper()
		clicks++
		began := time.Now()
		if err := chromedp.Do(ctx, chromedp.Click("#ask")); err != nil {
			t.Fatal(err)
		}
		got, err := chromedp.Run(ctx, chromedp.Poll[string]("document.getElementById('answer').textContent"))
		if want := fmt.Sprintf("%d 200 %s", clicks, by); err != nil || got != want {
			t.Fatalf("the page says %q, %v, want %q", got, err, want)
		}
		t.Logf("click %d was answered after %s", clicks, time.Since(began).Round(time.Millisecond))
	}
	served(pool.Members[0].Allocation)
	served(pool.Members[0].Allocation)
	resume := f.silence(t, pool.Members[0].Host)
	defer resume()
	served(pool.Members[1].Allocation)
	served(pool.Members[1].Allocation)
	resume()
	served(pool.Members[1].Allocation)
}

// page is a service with a page that says who serves it.
func (f *fixture) page(t *testing.T, mutate func(*api.Job)) task {
	t.Helper()
	return task{kind: "service", config: map[string]any{"image": f.pushFiles(t, "page:1", map[string]string{"page": testProgram(t, "page")}), "entrypoint": []string{"/bin/page"},
		"pool":    []map[string]any{{"active": 1, "ready_http": "http://127.0.0.1:8080/"}},
		"service": []map[string]any{{"port": 8080}}}, mutate: mutate}
}

// silence stops what speaks for a host, to the servers and to gateways, until resume.
func (f *fixture) silence(t *testing.T, host string) (resume func()) {
	t.Helper()
	var pids []int
	for _, h := range f.cluster.Hosts {
		if h.Name != host {
			continue
		}
		info, err := h.Hostd().Host(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		pids = append(pids, info.Pid)
		for _, r := range info.Relays {
			pids = append(pids, r.Pid)
		}
	}
	if len(pids) < 2 {
		t.Fatalf("host %s has processes %v, want hostd and a relay", host, pids)
	}
	for _, pid := range pids {
		kill(t, pid, syscall.SIGSTOP)
	}
	return func() {
		for _, pid := range pids {
			if err := syscall.Kill(pid, syscall.SIGCONT); err != nil && !errors.Is(err, syscall.ESRCH) {
				t.Error(err)
			}
		}
		pids = nil
	}
}

const gatewayDomain = "joule.test"

// secureGateway runs a gateway with HTTPS until the test ends.
func (f *fixture) secureGateway(t *testing.T) (addr, certFile string) {
	t.Helper()
	dir := t.TempDir()
	addr, err := loopback.Reserve()
	if err == nil {
		_, err = tlsca.CreateCA(dir, "test", time.Hour)
	}
	if err != nil {
		t.Fatal(err)
	}
	cert, err := tlsca.CreateCert(dir, filepath.Join(dir, tlsca.CAFile), filepath.Join(dir, tlsca.CAKeyFile), tlsca.CertOptions{Name: "g1", DNS: []string{"*." + gatewayDomain}, Validity: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "gateway.hcl")
	config := fmt.Sprintf("domain = %q\nhttps = %q\nadvertise = %[2]q\n%[3]scertificate {\n  cert_file = %[4]q\n  key_file = %[5]q\n}\n",
		gatewayDomain, addr, f.cluster.GatewayAccess(), cert.CertFile, cert.KeyFile)
	if err := os.WriteFile(file, []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(f.programs.Joule, "gateway", "-config", file)
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Error(err)
		}
		if err := cmd.Wait(); err != nil {
			t.Errorf("the gateway ended: %v", err)
		}
	})
	eventually(t, 20*time.Second, "host at the gateway", func() error {
		for _, h := range f.cluster.Hosts {
			info, err := h.Hostd().Host(t.Context())
			if err != nil {
				return err
			}
			connected := 0
			for _, r := range info.Relays {
				for _, g := range r.Gateways {
					if g.Address == addr {
						connected += g.Connections
					}
				}
			}
			if connected == 0 {
				return errors.New(h.Name + " isn't connected, it has " + strconv.Itoa(len(info.Relays)) + " relays")
			}
		}
		return nil
	})
	return addr, cert.CertFile
}
