package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/tools/testneeds"
)

// tool is a program of PATH, or one that make built.
func tool(t *testing.T, name string) string {
	t.Helper()
	if path, err := exec.LookPath(name); err == nil {
		return path
	}
	built := root(t, "build", "bin", name)
	if _, err := os.Stat(built); err != nil {
		t.Skipf("needs %s: make tools", name)
	}
	return built
}

// below lists the processes that were started with a path in dir.
func below(t *testing.T, dir string) []string {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, file := range files {
		if line, err := os.ReadFile(file); err == nil && strings.Contains(string(line), dir) {
			found = append(found, strings.ReplaceAll(string(line), "\x00", " "))
		}
	}
	return found
}

// One apply brings up three servers, Nomad and a host; a job runs there and is
// billed; a second plan is empty; a destroy leaves no process.
func TestLoopbackCluster(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a whole cluster")
	}
	testneeds.Root(t)
	nomad, runc := tool(t, "nomad"), tool(t, "runc")
	if _, err := os.Stat(root(t, "bin", "terraform-provider-joule")); err != nil {
		t.Skip("needs bin/terraform-provider-joule: make test-terraform")
	}
	example := root(t, "terraform", "examples", "loopback")
	text, err := os.ReadFile(filepath.Join(example, "main.tf"))
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("/tmp", "jtf") // short: sockets are below it
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if !t.Failed() {
			if err := os.RemoveAll(dir); err != nil {
				t.Error(err)
			}
		}
	})
	var ports []string
	for range 9 {
		ports = append(ports, strings.TrimPrefix(reserve(t), "127.0.0.1:"))
	}
	w := newWorkspace(t, map[string]string{
		"main.tf":          strings.NewReplacer("../../modules", "MODULES", "${abspath(path.module)}", example).Replace(string(text)),
		"terraform.tfvars": fmt.Sprintf("dir = %q\nbin = %q\nnomad = %q\nrunc = %q\nports = [%s]\n", dir, root(t, "bin"), nomad, runc, strings.Join(ports, ", ")),
	})
	destroyed := false
	t.Cleanup(func() {
		if !destroyed {
			w.run("destroy", "-no-color", "-auto-approve")
		}
	})
	w.apply()

	api, err := client.Dial("http://127.0.0.1:"+ports[1], "")
	if err != nil {
		t.Fatal(err)
	}
	ctx := context.Background()
	if _, err := api.SetRate(ctx, &joulev1.SetRateRequest{Key: "rate", NusdPerJoule: 1e9}); err != nil {
		t.Fatal(err)
	}
	if _, err := api.Deposit(ctx, &joulev1.DepositRequest{Key: "deposit", Customer: "acme", Currency: joulev1.Currency_CURRENCY_USD, Amount: 10e9, Ref: "first"}); err != nil {
		t.Fatal(err)
	}
	// The host may not have registered with Nomad yet. The job then waits, and only -detach exits with 0.
	cmd := exec.Command(nomad, "job", "run", "-detach", "-address", "http://127.0.0.1:"+ports[6], filepath.Join(example, "hello.nomad.hcl"))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("nomad job run: %v\n%s", err, out)
	}
	if err := until(func(ctx context.Context) error {
		leases, err := api.ListLeases(ctx, &joulev1.ListLeasesRequest{})
		if err != nil {
			return err
		}
		for _, l := range leases.Leases {
			if l.State == "closed" && l.ChargedNusd > 0 {
				return nil
			}
		}
		return errors.New("no lease is closed and charged: " + strconv.Itoa(len(leases.Leases)) + " leases: " + fmt.Sprint(leases.Leases))
	}); err != nil {
		t.Fatal(err)
	}
	w.unchanged()

	destroyed = true
	w.must("destroy", "-no-color", "-auto-approve")
	if left := below(t, dir); len(left) != 0 {
		t.Errorf("after the destroy there still run:\n%s", strings.Join(left, "\n"))
	}
}
