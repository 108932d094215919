package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// ownRoutes are the calls that a customer may make, with their bodies. {…} stands for one of its objects.
// With a neighbour's objects or namespace, each must be refused. Those that end something come last.
var ownRoutes = []string{
	`GET namespace/{ns}`,
	`GET jobs`,
	`PUT job/{job}/scale {"Count":1,"Target":{"Group":"g"}}`,
	`POST jobs {"Job":{spec}}`,
	`POST jobs/parse {"JobHCL":"job \"a\" {}"}`,
	`POST validate/job {"Job":{spec}}`,
	`GET job/{job}`, `GET job/{job}/allocations`, `GET job/{job}/evaluations`, `GET job/{job}/summary`, `GET job/{job}/versions`,
	`GET job/{job}/deployments`, `GET job/{job}/deployment`, `GET job/{job}/scale`, `GET job/{job}/services`, `GET job/{job}/submission?version=0`,
	`PUT job/{job} {"Job":{spec}}`,
	`PUT job/{job}/plan {"Job":{spec}}`,
	`PUT job/{job}/evaluate`,
	`PUT job/{job}/stable {"JobID":"{job}","JobVersion":0,"Stable":true}`,
	`PUT job/{job}/revert {"JobID":"{job}","JobVersion":0}`,
	`PUT job/{job}-param/dispatch {}`,
	`PUT job/{job}-cron/periodic/force`,
	`GET scaling/policies`, `GET scaling/policy/{policy}`,
	`GET allocations`, `GET allocation/{alloc}`, `GET allocation/{alloc}/checks`, `GET allocation/{alloc}/services`,
	`GET client/allocation/{alloc}/stats`, `GET client/allocation/{alloc}/checks`,
	`GET client/fs/ls/{alloc}?path=/`, `GET client/fs/stat/{alloc}?path=/`, `GET client/fs/cat/{alloc}?path=alloc/logs/t.stdout.0`,
	`GET client/fs/readat/{alloc}?path=alloc/logs/t.stdout.0&offset=0&limit=5`, `GET client/fs/stream/{alloc}?path=alloc/logs/t.stdout.0&follow=false`,
	`GET client/fs/logs/{alloc}?task=t&type=stdout`,
	`GET evaluations`, `GET evaluation/{eval}`, `GET evaluation/{eval}/allocations`,
	`GET deployments`, `GET deployment/{deployment}`, `GET deployment/allocations/{deployment}`,
	`GET services`, `GET service/{job}`,
	`PUT var/{job} {"Items":{"a":"b"}}`, `GET var/{job}`, `GET vars`,
	`POST search {"Prefix":"","Context":"all"}`, `POST search/fuzzy {"Text":"of-","Context":"all"}`,
	`GET event/stream`,
	`PUT client/allocation/{alloc}/signal {"Task":"t","Signal":"SIGCONT"}`,
	`PUT client/allocation/{alloc}/restart {"TaskName":"t"}`,
	`PUT allocation/{alloc}/stop`,
	`DELETE var/{job}`, `DELETE job/{job}`,
}

// stateRoutes are own routes that Nomad answers with an error unless the object is in a certain state.
var stateRoutes = []string{
	`GET client/allocation/{alloc}/exec?task=t&command=["true"]`, // without a WebSocket
	`GET job/{job}/action?allocID={alloc}&task=t&action=a`,
	`PUT job/{job}/versions/good/tag {"Version":0}`, `DELETE job/{job}/versions/good/tag`, // these need a newer Nomad
	`PUT deployment/allocation-health/{deployment} {"DeploymentID":"{deployment}"}`,
	`PUT deployment/pause/{deployment} {"DeploymentID":"{deployment}"}`,
	`PUT deployment/promote/{deployment} {"DeploymentID":"{deployment}","All":true}`,
	`PUT deployment/unblock/{deployment} {"DeploymentID":"{deployment}"}`,
	`PUT deployment/fail/{deployment} {"DeploymentID":"{deployment}"}`,
}

// sharedRoutes answer every customer, and name no other.
var sharedRoutes = []string{`GET status/leader`, `GET regions`, `GET namespaces`}

// closedPaths are the rest of Nomad's API, up to its version 2.0. No method is allowed there.
const closedPaths = `nodes node/x node/pools node/pool/x evaluations/count volumes volumes/external volumes/snapshot volume/csi/x volume/host/x plugins plugin/csi/x
	acl/policies acl/policy/x acl/token/onetime acl/token/onetime/exchange acl/bootstrap acl/tokens acl/token acl/token/self acl/roles acl/role acl/role/x
	acl/auth-methods acl/auth-method acl/auth-method/x acl/binding-rules acl/binding-rule acl/binding-rule/x acl/oidc/auth-url acl/oidc/complete-auth acl/login
	client/gc client/stats client/metadata client/allocation/{alloc}/gc client/allocation/{alloc}/snapshot client/allocation/{alloc}/pause
	agent/self agent/join agent/members agent/force-leave agent/servers agent/schedulers agent/schedulers/config agent/keyring/list agent/health agent/host
	agent/monitor agent/pprof/profile metrics status/peers operator/license operator/raft/configuration operator/keyring/keys operator/autopilot/configuration
	operator/autopilot/health operator/snapshot operator/scheduler/configuration system/gc system/reconcile/summaries namespace
	job/{job}/plan/x var/joule/secrets/key unknown`

// checkEveryRoute calls each route of Nomad's HTTP API as a customer, for its own objects and for a neighbour's.
func checkEveryRoute(t *testing.T, f *fixture) {
	checkRoutesAreListed(t)
	me, neighbour := invite(t, f, "mine", "5"), invite(t, f, "theirs", "5")
	own, foreign := me.makeObjects(), neighbour.makeObjects()
	neighbour.nomad(0, "", "var put of-theirs a=b")

	for _, route := range slices.Concat(ownRoutes, stateRoutes) {
		// It tries the neighbour's namespace, and the neighbour's objects from its own.
		if status, body := me.call(foreign.Replace(route), "theirs"); status != http.StatusForbidden {
			t.Errorf("%s in the neighbour's namespace: got %d %.200s", route, status, body)
		}
		if strings.Contains(route, " var/") || strings.Contains(route, "{spec}") {
			continue // that would make an object of its own, with the neighbour's name
		}
		status, body := me.call(foreign.Replace(route), "")
		byID := regexp.MustCompile(`\{(alloc|eval|deployment|policy|ns)\}`).MatchString(route)
		if byID && status != http.StatusNotFound && status != http.StatusForbidden || status == http.StatusOK && strings.Contains(body, "theirs") {
			t.Errorf("%s of the neighbour's: got %d %.200s", route, status, body)
		}
	}
	neighbour.nomad(0, `Version += 0.*running`, "job history of-theirs; nomad job status of-theirs")

	for _, route := range stateRoutes {
		if status, body := me.call(own.Replace(route), ""); status == http.StatusForbidden || status == http.StatusNotFound {
			t.Errorf("%s: got %d %.200s", route, status, body)
		}
	}
	for _, route := range slices.Concat(sharedRoutes, ownRoutes) {
		if status, body := me.call(own.Replace(route), "*"); status/100 != 2 || strings.Contains(body, "theirs") {
			t.Errorf("%s: got %d %.200s", route, status, body)
		}
	}
	for path := range strings.FieldsSeq(closedPaths) {
		for _, method := range []string{"GET", "PUT", "POST", "DELETE"} {
			if status, body := me.call(method+" "+own.Replace(path), ""); status != http.StatusForbidden {
				t.Errorf("%s %s: got %d %.200s", method, path, status, body)
			}
		}
	}
	for _, route := range []string{`GET event/stream?topic=Node`, `POST search {"Context":"nodes"}`, `DELETE evaluations`, `PUT namespace/mine {}`, `DELETE service/a/b`} {
		if status, body := me.call(route, ""); status != http.StatusForbidden {
			t.Errorf("%s: got %d %.200s", route, status, body)
		}
	}

	supplier := f.operator(t, "access", "create", "owner", "--role", "supplier", "--subject", "home-lab")
	for _, token := range []string{"", "wrong", supplier, f.cluster.NomadToken} {
		me.token = token
		if status, body := me.call("GET jobs", "mine"); status != http.StatusForbidden {
			t.Errorf("with a token that is no customer's: got %d %.200s", status, body)
		}
	}
}

// checkRoutesAreListed compares the lists above with the source of the Nomad that `make tools` builds.
func checkRoutesAreListed(t *testing.T) {
	root, err := moduleRoot()
	succeed(t, err)
	list := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/hashicorp/nomad")
	list.Dir = filepath.Join(root, "tools", "nomad")
	dir, _ := list.Output()
	source, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "command", "agent", "http.go"))
	if err != nil {
		t.Log("Nomad's source isn't here, so the lists of routes aren't compared with it")
		return
	}
	paths := strings.Fields(closedPaths)
	for _, route := range slices.Concat(ownRoutes, sharedRoutes) {
		paths = append(paths, strings.Fields(route)[1])
	}
	for _, m := range regexp.MustCompile(`Handle(?:Func)?\("/v1/([^"]+)"`).FindAllStringSubmatch(string(source), -1) {
		covers := func(path string) bool {
			return path == m[1] || strings.HasSuffix(m[1], "/") && strings.HasPrefix(path, m[1])
		}
		if !slices.ContainsFunc(paths, covers) {
			t.Errorf("no row for Nomad's route /v1/%s", m[1])
		}
	}
}

// makeObjects starts a customer's jobs, and returns what fills their IDs into a route.
func (s *stranger) makeObjects() *strings.Replacer {
	job := "of-" + s.name
	s.writeJob(job, "#job", "update { min_healthy_time = \"1s\" }", "ephemeral_disk", "scaling { max = 2 }\nephemeral_disk")
	s.writeJob(job+"-param", "#job", "type = \"batch\"\nparameterized {}", "exec sleep 600", "true")
	s.writeJob(job+"-cron", "#job", "type = \"batch\"\nperiodic { cron = \"0 0 1 1 *\" }", "exec sleep 600", "true")
	s.nomad(0, "", "job run "+job+".hcl; nomad job run "+job+"-param.hcl; nomad job run "+job+"-cron.hcl")

	nomad := s.f.front(s.T, s.token)
	allocs, _, err := nomad.Jobs().Allocations(job, false, nil)
	succeed(s.T, err)
	deployment, _, err := nomad.Jobs().LatestDeployment(job, nil)
	succeed(s.T, err)
	policies, _, err := nomad.Scaling().ListPolicies(nil)
	succeed(s.T, err)
	var parsed struct{ Job *api.Job }
	succeed(s.T, json.Unmarshal([]byte(s.nomad(0, "", "job run -output "+job+".hcl")), &parsed))
	spec, err := json.Marshal(parsed.Job)
	succeed(s.T, err)
	return strings.NewReplacer("{ns}", s.name, "{job}", job, "{spec}", string(spec), "{alloc}", allocs[0].ID, "{eval}", allocs[0].EvalID,
		"{deployment}", deployment.ID, "{policy}", policies[0].ID)
}

// call makes a request that is written "METHOD PATH [BODY]". It reads the answer for a second at most.
func (s *stranger) call(route, namespace string) (status int, body string) {
	s.Helper()
	words := append(strings.SplitN(route, " ", 3), "")
	ctx, cancel := context.WithTimeout(s.Context(), 2*nomadWait)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, words[0], s.f.cluster.SettlementURL()+"/v1/"+words[1], strings.NewReader(words[2]))
	succeed(s.T, err)
	query := req.URL.Query()
	query.Set("namespace", namespace)
	req.URL.RawQuery = query.Encode()
	req.Header.Set("X-Nomad-Token", s.token)

	ca, err := os.ReadFile(s.f.cluster.CAFile())
	succeed(s.T, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	resp, err := (&http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}).RoundTrip(req)
	succeed(s.T, err)
	defer func() { _ = resp.Body.Close() }()
	defer time.AfterFunc(time.Second, cancel).Stop()
	text, _ := io.ReadAll(resp.Body) // a stream has no end
	return resp.StatusCode, string(text)
}
