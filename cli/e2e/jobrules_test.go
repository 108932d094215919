package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// currentNomad returns a Nomad that is much newer than the packaged one. It is on no PATH.
func currentNomad(t *testing.T) string {
	t.Helper()
	skipIfShort(t)
	path, err := filepath.Abs("../../build/nomad-current/bin/nomad")
	succeed(t, err)
	if !exists(path) {
		t.Skip("needs a current Nomad: tools/install-test-needs.sh")
	}
	return path
}

// A customer has a current nomad CLI, and the cluster has the packaged Nomad.
func TestCurrentNomadCLI(t *testing.T) {
	current := currentNomad(t)
	f := customerCluster.take(t)
	stories := map[string]func(*testing.T){
		"everyday commands": f.story("ann", usesTheNomadCLI),
		"runs":              f.story("bob", startsRuns),
		"ported job files":  f.story("cat", portsJobFiles),
		"manual health":     f.story("dan", setsHealthByHand),
		"templates":         f.story("eve", staysOffTheHost),
	}
	if !f.nomadFrom(t, 8) { // PATH may have a newer one
		stories["an older Nomad"] = f.story("fay", meetsAnOlderNomad)
	}
	packaged := f.programs.Nomad
	t.Cleanup(func() { f.programs.Nomad = packaged })
	f.programs.Nomad = current
	sideBySide(t, stories)
}

// The cluster has a current Nomad too. The test runs alone, since that Nomad's client moves the CNI state
// and changes the cgroups that all clients on a machine share.
func TestCurrentNomadBehindTheFront(t *testing.T) {
	current := currentNomad(t)
	f := ownFixture(t)
	f.programs.Nomad = current
	hosts := devcluster.TwoHosts()[:1]
	hosts[0].Offer = &joulev1.Prices{BaseNusdPerHour: 360_000_000}
	f.startCluster(t, devcluster.Config{Hosts: hosts})
	succeed(t, f.cluster.Seed(t.Context()))
	sideBySide(t, map[string]func(*testing.T){
		"runs":             f.story("bob", startsRuns),
		"actions and tags": f.story("cat", usesActionsAndTags),
		"templates":        f.story("eve", staysOffTheHost),
	})
}

// story returns a subtest in which a new customer with money does something.
func (f *fixture) story(name string, tell func(*stranger)) func(*testing.T) {
	return func(t *testing.T) { tell(invite(t, f, name, "5")) }
}

// says is nomad for a command whose output may be wrapped anywhere.
func (s *stranger) says(exit int, want, args string) {
	s.Helper()
	if out := strings.Join(strings.Fields(s.nomad(exit, "", args)), " "); !strings.Contains(out, want) {
		s.Errorf("nomad %s: want %q, got %s", args, want, out)
	}
}

func startsRuns(s *stranger) {
	s.writeJob("work", "#job", "type = \"batch\"\nparameterized { meta_optional = [\"joule_keep_data\"] }", "exec sleep 600", "true")
	s.writeJob("work-yearly", "#job", "type = \"batch\"\nperiodic { crons = [\"0 0 1 1 *\"] }", "exec sleep 600", "true")
	s.nomad(0, "", "job run work.hcl; nomad job run work-yearly.hcl")
	for range 2 { // the first runs match the prefix too
		s.nomad(0, "Dispatched Job ID += work/", "job dispatch -detach -priority 40 wo")
		s.nomad(0, "Evaluation ID", "job periodic force -detach wo")
	}
	s.says(1, "priority: must be at most 50 (got 100)", "job dispatch -detach -priority 100 work")
	s.says(1, "distinct_hosts", "job dispatch -detach -meta joule_keep_data=true work")
	s.says(1, "id-prefix-template", "job dispatch -detach -id-prefix-template a/b work")
}

func portsJobFiles(s *stranger) {
	s.writeJob("plain", "#task", "template {\ndestination = \"local/a\"\ndata = \"a\"\n}")
	if out := s.nomad(0, "validation successful", "job validate plain.hcl"); strings.Contains(out, "Warning") {
		s.Errorf("a plain job has warnings:\n%s", out)
	}
	s.writeJob("ported", "#job", "region = \"eu\"\nupdate { min_healthy_time = \"1s\" }", "ephemeral_disk", "service { name = \"shop\" }\nephemeral_disk")
	s.nomad(0, `provider = "nomad".*region: "eu" is ignored.*successful`, "job run ported.hcl")
	s.nomad(0, "shop", "service list")

	s.writeJob("far", "#job", `datacenters = ["home"]`)
	s.says(0, `datacenters: no host is in ["home"]`, "job run -detach far.hcl")
	eventually(s.T, nomadWait, "advice about the datacenter", func() error {
		out, _ := s.shell("joule status").CombinedOutput() // its exit code says whether there are alerts
		if !strings.Contains(string(out), "node_pool") || strings.Contains(string(out), "higher price") {
			return errors.New(string(out))
		}
		return nil
	})
	s.writeJob("bad", "#job", `node_pool = "gpu"`)
	s.says(1, "node_pool: this cluster has no such pool", "job run -detach bad.hcl")
	s.writeJob("consul", "#task", `service { provider = "consul" }`)
	s.says(0, "provider: Joule has no Consul, so the service is registered in Nomad", "job run -detach consul.hcl")

	const job = `POST jobs {"Job":{"ID":"limited","TaskGroups":[{"Name":"g","MaxRunDuration":60000000000}]}}`
	if status, body := s.call(job, ""); status != http.StatusUnprocessableEntity || !strings.Contains(body, "max_run_duration") {
		s.Errorf("a limit on run time: got %d %s", status, body)
	}
}

func meetsAnOlderNomad(s *stranger) {
	s.writeJob("new", "ephemeral_disk", "disconnect { lost_after = \"1h\" }\nephemeral_disk")
	s.says(0, "disconnect: is ignored: it needs Nomad 1.8.0", "job run -detach new.hcl")
	s.says(1, "tags need Nomad 1.9.0", "job tag apply -name good new")
}

func setsHealthByHand(s *stranger) {
	s.writeJob("manual", "#job", `update { health_check = "manual" }`)
	s.nomad(0, "", "job run -detach manual.hcl")
	nomad := s.f.front(s.T, s.token)
	eventually(s.T, nomadWait, "a successful deployment", func() error {
		deployment, _, err := nomad.Jobs().LatestDeployment("manual", nil)
		if err != nil || deployment == nil {
			return errors.Join(err, errors.New("there is no deployment"))
		}
		if deployment.Status == api.DeploymentStatusSuccessful {
			return nil
		}
		allocs, _, err := nomad.Deployments().Allocations(deployment.ID, nil)
		for _, alloc := range allocs {
			_, _, err = nomad.Deployments().SetAllocHealth(deployment.ID, []string{alloc.ID}, nil, nil)
		}
		return errors.Join(err, errors.New("it is "+deployment.Status))
	})
}

func usesActionsAndTags(s *stranger) {
	s.writeJob("web", "#job", `update { min_healthy_time = "1s" }`, "#task", "action \"greet\" {\ncommand = \"/bin/echo\"\nargs = [\"good day\"]\n}")
	if out := s.nomad(0, "successful", "job run web.hcl"); strings.Contains(out, "Warning") {
		s.Errorf("a field that Nomad knows has a warning:\n%s", out)
	}
	s.nomad(0, "good day", "action -i=false -t=false -job web -group g -task t greet")
	s.nomad(0, "Tag Name += good", "job tag apply -name good web; nomad job history web")
	s.nomad(0, "", "job tag unset -name good web")
}

// staysOffTheHost tries a template function that would read the host's environment, on each way to a host.
func staysOffTheHost(s *stranger) {
	const once = "type = \"batch\"\nreschedule { attempts = 0 }"
	const noRestart = "restart { attempts = 0 }\n"
	template := func(name, text string) string {
		return fmt.Sprintf("template {\ndestination = \"local/%s\"\ndata = %q\n}\n", name, text)
	}
	s.writeJob("consul", "#task", template("a", `{{ key "app/setting" }}`))
	s.says(1, "the function key needs Consul", "job run -detach consul.hcl")

	s.writeJob("direct", "#job", once, "#task", noRestart+template("a", `{{ sprig_env "HOME" }}`))
	s.types(0, "", fmt.Sprintf("NOMAD_ADDR=%s NOMAD_TOKEN=%s nomad job run -detach -namespace %s direct.hcl", s.f.cluster.NomadURL(), s.f.cluster.NomadToken, s.name))

	// A first task writes the template, so admission can't see it.
	writer := `task "writer" {
  driver = "joule"
  lifecycle { hook = "prestart" }
  config {
    command = "/bin/sh"
    args    = ["-c", "echo '{{ sockaddr \"GetPrivateIP\" }}' >$NOMAD_ALLOC_DIR/data/a.tpl"]
  }
  logs { disabled = true }
  resources { memory = 32 }
}
ephemeral_disk { size = 200 }`
	s.writeJob("source", "#job", once, "ephemeral_disk { size = 20 }", writer,
		"#task", noRestart+"template {\ndestination = \"local/a\"\nsource = \"../alloc/data/a.tpl\"\n}")
	s.nomad(0, "", "job run -detach source.hcl")

	jobs := s.f.front(s.T, s.token).Jobs()
	for job, pattern := range map[string]string{"direct": "sprig_env", "source": "sockaddr: function is disabled"} {
		var allocs []*api.AllocationListStub
		eventually(s.T, nomadWait, "an allocation of "+job, func() (err error) {
			allocs, _, err = jobs.Allocations(job, false, nil)
			if err == nil && len(allocs) == 0 {
				return errors.New("there is none")
			}
			return err
		})
		failsWith(s.T, s.f, allocs[0].ID, "Template failed", pattern)
	}
}
