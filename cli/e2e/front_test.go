package e2e

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// stranger is a customer who has typed `joule login` with an invitation, and knows nothing else of the cluster.
type stranger struct {
	*testing.T
	f         *fixture
	name, dir string
	token     string
}

// operator runs a joule command as the cluster's operator, and returns its standard output.
func (f *fixture) operator(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), f.programs.Joule, args...)
	cmd.Env = f.cluster.Env()
	out, err := cmd.Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok && args[0] != "status" {
		t.Fatalf("joule %q: %v\n%s%s", args, err, out, failed.Stderr)
	}
	return strings.TrimSpace(string(out))
}

func invite(t *testing.T, f *fixture, name, usd string) *stranger {
	t.Helper()
	s := &stranger{T: t, f: f, name: name, dir: t.TempDir()}
	text := f.operator(t, "customer", "invite", name)
	s.types(0, "logged in .* as "+name, "joule login "+text[:70]+" "+text[70:]) // as a mail program wraps it
	s.types(4, "was used", "joule login "+text)
	s.token = strings.TrimSpace(s.types(0, "", `eval "$(joule env)"; echo $NOMAD_TOKEN`))
	if usd != "" {
		f.operator(t, "deposit", name, usd, "--ref", "first-"+name)
	}
	return s
}

func (s *stranger) shell(script string) *exec.Cmd {
	cmd := exec.CommandContext(s.Context(), "sh", "-ec", script)
	path := filepath.Dir(s.f.programs.Joule) + ":" + filepath.Dir(s.f.programs.Nomad) + ":" + os.Getenv("PATH")
	cmd.Dir, cmd.Env = s.dir, []string{"HOME=" + s.dir, "PATH=" + path, "JOULE_NETWORK=none", "NOMAD_CLI_SHOW_HINTS=false"}
	return cmd
}

// types runs a shell command, and checks its exit code and output.
func (s *stranger) types(exit int, pattern, script string) string {
	s.Helper()
	out, err := outcomeIs(s.shell(script), exit, pattern)
	succeed(s.T, err)
	return out
}

// nomad runs the stock nomad CLI with the variables of `joule env`.
func (s *stranger) nomad(exit int, pattern, args string) string {
	s.Helper()
	return s.types(exit, pattern, `eval "$(joule env)"; nomad `+args)
}

// writeJob writes NAME.hcl, a job without a namespace. Each pair of edits replaces a text in it.
func (s *stranger) writeJob(name string, edits ...string) {
	text := `job "` + name + `" {
  #job
  group "g" {
    ephemeral_disk { size = 20 }
    task "t" {
      driver = "joule"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo hello from $NOMAD_NAMESPACE; exec sleep 600"]
      }
      logs {
        max_files     = 1
        max_file_size = 1
      }
      resources { memory = 32 }
      #task
    }
  }
}
`
	succeed(s.T, os.WriteFile(filepath.Join(s.dir, name+".hcl"), []byte(strings.NewReplacer(edits...).Replace(text)), 0o600))
}

// waitsForever makes a task hold its room without ever starting.
const waitsForever = `template {
  destination = "local/settings"
  data        = "{{ with nomadVar \"nomad/jobs\" }}{{ .setting }}{{ end }}"
}`

func TestFrontDoor(t *testing.T) {
	besideOthers(t)
	f := ownCluster(t, devcluster.Config{Hosts: devcluster.TwoHosts(), ServerExtra: `tenants {
  unpaid_limit = "20s"
  quota "small" {
    tasks      = 1
    memory_mib = 1024
  }
  quota "queue" {
    tasks = 3
  }
}
`})
	story := func(name, usd string, tell func(*stranger)) func(*testing.T) {
		return func(t *testing.T) { tell(invite(t, f, name, usd)) }
	}
	sideBySide(t, map[string]func(*testing.T){
		"nomad CLI":     story("ann", "5", usesTheNomadCLI),
		"admission":     story("bob", "5", meetsAdmission),
		"quota":         story("small", "5", meetsItsQuota),
		"a burst":       story("queue", "5", dispatchesABurst),
		"without money": story("broke", "", hasNoMoney),
		"suspension":    story("eve", "5", isSuspended),
		"every route":   func(t *testing.T) { checkEveryRoute(t, f) },
	})
}

func usesTheNomadCLI(s *stranger) {
	s.writeJob("web", "#job", "update { min_healthy_time = \"1s\" }")
	s.nomad(0, "validation successful", "job validate web.hcl")
	s.nomad(1, `\+ Job: "web".*successfully allocated`, "job plan web.hcl")
	s.nomad(0, "successful", "job run web.hcl")
	s.nomad(0, "All tasks successfully allocated", "job plan web.hcl") // 0: admission has changed nothing
	s.nomad(0, `Namespace += ann.*running`, "job status web")
	s.types(0, `ID += web`, `eval "$(joule env)"; unset NOMAD_NAMESPACE; nomad status web`)
	eventually(s.T, nomadWait, "the task's log", func() error { // a running task may not have written yet
		_, err := outcomeIs(s.shell(`eval "$(joule env)"; nomad alloc logs -job web`), 0, "hello from ann")
		return err
	})
	s.nomad(0, "in ann", `alloc exec -i=false -t=false -job web /bin/sh -c 'echo in $NOMAD_NAMESPACE'`)
	s.nomad(0, `Client Status += running`, `alloc status $(nomad job allocs -t '{{(index . 0).ID}}' web)`)
	s.nomad(0, "Evaluation ID", "job scale -detach web 2")
	s.nomad(0, "", "job revert -detach web 0")
	s.nomad(0, "", "job stop -detach web")

	s.nomad(0, "", "var put shop/db password=secret")
	s.nomad(0, "secret", "var get shop/db")
	s.types(0, "", "echo value | joule secret set key")
	if out := s.nomad(0, "shop/db", "var list"); strings.Contains(out, "joule/") {
		s.Errorf("the list has Joule's secrets:\n%s", out)
	}
	s.nomad(0, "", "var purge shop/db")

	s.writeJob("param", "#job", "type = \"batch\"\nparameterized {}", "exec sleep 600", "true")
	s.nomad(0, "", "job run param.hcl")
	run := strings.Fields(s.nomad(0, "Dispatched Job ID", "job dispatch -detach param"))[4]
	s.nomad(0, "ID += "+run, "job status "+run)

	// Joule's own commands need no variable.
	s.types(0, "g: 1 active", "joule estimate web.hcl")
	image := s.f.pushFiles(s.T, "front:1", map[string]string{"escape": testProgram(s.T, "escape")})
	s.types(0, "", "joule run --memory 32 --log-buffer 10 --label nightly "+image+" /bin/escape copy /proc/self/cmdline /local/out")

	// A stream ends with its token.
	stream := s.shell(`eval "$(joule env)"; nomad operator api /v1/event/stream`)
	succeed(s.T, stream.Start())
	s.f.operator(s.T, "access", "revoke", "ann")
	ended := make(chan struct{})
	go func() {
		_ = stream.Wait() // it may or may not report the broken stream
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(nomadWait):
		s.Error("the event stream goes on after its token was revoked")
	}
}

func meetsAdmission(s *stranger) {
	for _, c := range []struct{ old, new, want string }{
		{`"joule"`, `"raw_exec"`, `task "t": driver: must be "joule"`},
		{"#job", "priority = 100", "priority: must be at most 50"},
		{"#job", `type = "system"`, `type: must be "service" or "batch"`},
		{"#job", `namespace = "acme"`, `your namespace is "bob"`},
		{"command =", "network_mode = \"host\"\ncommand =", "config.network_mode"},
		{"#task", `artifact { source = "git::https://example.com/a.git" }`, "artifact.source"},
		{"ephemeral_disk", "count = 1000\nephemeral_disk", "10 minutes of that cost 60.00 USD, and you have 5.00 USD"},
	} {
		s.writeJob("bad", c.old, c.new)
		s.nomad(1, c.want, "job run bad.hcl 2>&1 | tr '\\n' ' ' | grep . && exit 1")
		s.nomad(0, "Joule (refuses|would refuse) the job|your namespace", "job plan bad.hcl 2>&1 | tr '\\n' ' '")
	}
	s.writeJob("ok")
	s.nomad(1, "eval-priority", "job run -detach -eval-priority 99 ok.hcl")
	s.nomad(0, "No running jobs", "job status")

	// What came with a Nomad token doesn't start again through the front.
	_, _, err := s.f.cluster.NomadAPI.Jobs().Register(&api.Job{ID: new("old"), Namespace: new("bob"), Type: new("batch"), Priority: new(90), ParameterizedJob: &api.ParameterizedJobConfig{},
		TaskGroups: []*api.TaskGroup{api.NewTaskGroup("g", 1).AddTask(api.NewTask("t", "joule"))}}, nil)
	succeed(s.T, err)
	s.nomad(1, "priority", "job dispatch -detach old")

	s.writeJob("bomb", "#job", `meta { a = format("%0999999999d", 1) }`)
	s.types(2, "don't evaluate the function format", "joule estimate bomb.hcl")
}

func meetsItsQuota(s *stranger) {
	s.writeJob("one", "#job", "update { min_healthy_time = \"1s\" }")
	s.writeJob("two")
	s.nomad(0, "", "job run one.hcl")
	s.nomad(1, "quota", "job run two.hcl")
	s.nomad(1, "quota", "job scale -detach one 2")
	s.writeJob("one", "ephemeral_disk", "count = 0\nephemeral_disk", "memory = 32", "memory = 2048")
	s.nomad(1, "resources.memory", "job run -detach -preserve-counts one.hcl")
	s.writeJob("one")
	s.nomad(0, "", "job run -detach one.hcl") // replacing a job takes no more
}

// dispatchesABurst asks for twenty runs at once. They wait for a host, so only their jobs show what they will take.
func dispatchesABurst(s *stranger) {
	s.writeJob("worker", "#job", `type = "batch"
parameterized {}
constraint {
  attribute = "${attr.driver.joule.host}"
  value     = "not-there-yet"
}`)
	s.nomad(0, "", "job run -detach worker.hcl")
	jobs := s.f.front(s.T, s.token).Jobs()
	var accepted atomic.Int64
	var calls sync.WaitGroup
	for range 20 {
		calls.Go(func() {
			_, _, err := jobs.Dispatch("worker", nil, nil, "", nil)
			if err == nil {
				accepted.Add(1)
			} else if !strings.Contains(err.Error(), "your quota is 3") {
				s.Error(err)
			}
		})
	}
	calls.Wait()
	if accepted.Load() != 3 {
		s.Errorf("%d runs were accepted, and the quota is 3", accepted.Load())
	}
}

func hasNoMoney(s *stranger) {
	s.writeJob("free")
	s.nomad(1, "402", "job run free.hcl")
	s.nomad(1, "402", "var put a b=c")
	s.types(6, "you have 0.00 USD", "joule deploy "+s.f.appImage(s.T))

	// With a Nomad token it gets in, but evicts nobody, is named, and is stopped.
	config, _, err := s.f.cluster.NomadAPI.Operator().SchedulerGetConfiguration(nil)
	if err != nil || config.SchedulerConfig.PreemptionConfig != (api.PreemptionConfig{}) {
		s.Errorf("want preemption off, got %+v, %v", config, err)
	}
	token, _, err := s.f.cluster.NomadAPI.ACLTokens().Create(&api.ACLToken{Type: "client", Policies: []string{"joule-customer-broke"}}, nil)
	succeed(s.T, err)
	s.writeJob("squat", "#job", "priority = 100\nconstraint { distinct_hosts = true }", "ephemeral_disk", "count = 2\nephemeral_disk", "#task", waitsForever)
	s.types(0, "", fmt.Sprintf("NOMAD_ADDR=%s NOMAD_TOKEN=%s nomad job run -detach -namespace broke squat.hcl", s.f.cluster.NomadURL(), token.SecretID))
	eventually(s.T, 2*nomadWait, "the culprit in the status", func() error {
		if out := s.f.operator(s.T, "status"); !strings.Contains(out, `"squat" of customer broke`) {
			return errors.New(out)
		}
		return nil
	})
	s.awaitStopped("squat")
	s.nomad(0, "Joule stopped the job: it held room", "job scaling-events -verbose squat")
}

func isSuspended(s *stranger) {
	s.writeJob("shop")
	s.nomad(0, "", "job run -detach shop.hcl")
	_, err := s.f.cluster.API.SuspendCustomer(s.Context(), &joulev1.SuspendCustomerRequest{Key: "suspend", Customer: s.name, Why: "abuse"})
	succeed(s.T, err)
	s.awaitStopped("shop")
	s.nomad(1, "suspended", "job run -detach shop.hcl")
}

func (s *stranger) awaitStopped(job string) {
	s.Helper()
	eventually(s.T, 2*nomadWait, job+" stopped", func() error {
		got, _, err := s.f.cluster.NomadAPI.Jobs().Info(job, &api.QueryOptions{Namespace: s.name})
		if err == nil && !*got.Stop {
			return errors.New("it is " + *got.Status)
		}
		return err
	})
}

// A cluster whose customers have Nomad tokens gets the front by a management token, and no user notices.
func TestUpgradeToTheFrontDoor(t *testing.T) {
	besideOthers(t)
	f := ownCluster(t, devcluster.Config{Hosts: devcluster.TwoHosts(), GatewayDomain: "localhost", Unmanaged: true})
	c := newCustomer(t, f)
	token, err := f.cluster.NewNomadToken(t.Context(), "acme", `namespace "acme" { capabilities = ["read-job", "submit-job"] }`)
	succeed(t, err)
	direct := *c
	direct.env = slices.Concat(c.env, []string{"NOMAD_ADDR=" + f.cluster.NomadURL(), "NOMAD_TOKEN=" + token})

	c.types(3, "doesn't serve Nomad's API", "env")
	create := c.command("customer", "create", "late")
	create.Env = f.cluster.Env()
	_, err = outcomeIs(create, 0, "Nomad namespace late isn't set up: .*management token")
	succeed(t, err)
	deployed := direct.types(0, "http://", "deploy", c.image, "--name", "shop", "--memory", "32", "--command", servePage, "--env", "PAGE=one")
	address := strings.Fields(deployed[strings.LastIndex(deployed, "http://"):])[0]
	stop := keepAsking(t, address)

	succeed(t, f.cluster.SetServersNomadToken(f.cluster.NomadToken))
	eventually(t, 2*nomadWait, "the front, and the missing namespace", func() error {
		_, frontErr := outcomeIs(c.command("env"), 0, "NOMAD_ADDR")
		_, _, err := f.cluster.NomadAPI.Namespaces().Info("late", nil)
		return errors.Join(frontErr, err)
	})
	c.types(0, "http://", "deploy", "--name", "shop", "--env", "PAGE=two")
	direct.types(0, "keeps its settings", "deploy", "--name", "shop") // the old token still works
	pages, failed := stop()
	if len(failed) > 0 || pages["one"] == 0 || pages["two"] == 0 {
		t.Errorf("users got %v, and these errors: %v", pages, failed)
	}
}

// keepAsking requests an address below localhost until stop is called, and counts the answers.
func keepAsking(t *testing.T, address string) (stop func() (pages map[string]int, failed []error)) {
	pages, stopping, stopped := map[string]int{}, make(chan struct{}), make(chan struct{})
	var failed []error
	host := strings.TrimPrefix(address, "http://")
	ask := func() (string, error) {
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://127.0.0.1"+host[strings.LastIndex(host, ":"):], nil)
		req.Host = host
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return "", err
		}
		body, err := io.ReadAll(resp.Body)
		if resp.StatusCode != http.StatusOK {
			err = errors.New(resp.Status)
		}
		return string(body), errors.Join(err, resp.Body.Close())
	}
	go func() {
		defer close(stopped)
		for {
			page, err := ask()
			pages[page]++
			if err != nil {
				failed = append(failed, err)
			}
			select {
			case <-stopping:
				return
			case <-t.Context().Done():
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	}()
	return func() (map[string]int, []error) {
		close(stopping)
		<-stopped
		page, err := ask() // the loop may have been starved since the last change
		pages[page]++
		if err != nil {
			failed = append(failed, err)
		}
		return pages, failed
	}
}
