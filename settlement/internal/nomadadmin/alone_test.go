package nomadadmin

import (
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/nomad"
)

// addNode registers a node without a client, so its allocations stay pending.
func addNode(t *testing.T, s *Servers) {
	node := map[string]any{
		"ID": "33333333-3333-3333-3333-333333333333", "SecretID": "44444444-4444-4444-4444-444444444444", "Name": "h1", "Datacenter": "dc1", "Status": "ready",
		"Attributes": map[string]string{"driver.joule": "1", "kernel.name": "linux", "nomad.version": "1.6.2"},
		"NodeResources": map[string]any{
			"Cpu":    map[string]any{"CpuShares": 10_000, "TotalCpuCores": 1, "ReservableCpuCores": []any{0}},
			"Memory": map[string]any{"MemoryMB": 10_000}, "Disk": map[string]any{"DiskMB": 10_000},
			"Networks": []any{map[string]any{"Mode": "host", "Device": "lo", "IP": "127.0.0.1", "CIDR": "127.0.0.1/32"}}},
	}
	testkit.NoError(t, s.call(t.Context(), "Node.Register", map[string]any{"Node": node}, &struct{}{}))
	testkit.NoError(t, s.call(t.Context(), "Node.UpdateStatus", map[string]any{"NodeID": node["ID"], "Status": "ready", "AuthToken": node["SecretID"]}, &struct{}{}))
}

func newJob(name, kind string) *api.Job {
	task := api.NewTask("main", "joule").SetConfig("args", []any{"é", -1, 2.5, true})
	return &api.Job{ID: &name, Type: &kind, Datacenters: []string{"dc1"}, TaskGroups: []*api.TaskGroup{api.NewTaskGroup("g", 1).AddTask(task)}}
}

func jobsWithAllocations(t *testing.T, s *Servers) string {
	allocations, _, err := s.API.Allocations().List(nil)
	testkit.NoError(t, err)
	var jobs []string
	for _, a := range allocations {
		jobs = append(jobs, a.JobID)
	}
	slices.Sort(jobs)
	return strings.Join(jobs, " ")
}

func awaitAllocations(t *testing.T, s *Servers, want string) {
	t.Helper()
	testkit.Eventually(t, time.Minute, "the allocations of "+want, func() error {
		if got := jobsWithAllocations(t, s); got != want {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}

func createVariable(t *testing.T, s *Servers, path string) {
	testkit.Eventually(t, time.Minute, "the keyring", func() error {
		_, _, err := s.API.Variables().Create(&api.Variable{Path: path, Items: api.VariableItems{"backup_password": "kept"}}, nil)
		return err
	})
}

type losesSnapshots struct{}

func (losesSnapshots) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path == "/v1/operator/snapshot" {
		return nil, errors.New("the connection broke")
	}
	return http.DefaultTransport.RoundTrip(r)
}

func TestRestoreAlone(t *testing.T) {
	const oldToken, token = "11111111-1111-1111-1111-111111111111", "22222222-2222-2222-2222-222222222222"
	old := startNomad(t, oldToken)
	createVariable(t, old, "nomad/jobs/db")
	addNode(t, old)
	testkit.NoError(t, schedule(t.Context(), old.API, api.DefaultNamespace))
	cron, waiting := newJob("cron", "batch"), newJob("waiting", "batch")
	cron.Periodic = &api.PeriodicConfig{Spec: new("0 0 1 1 *"), SpecType: new("cron")}
	waiting.Datacenters = []string{"elsewhere"}
	for _, job := range []*api.Job{newJob("web", "service"), newJob("ended", "service"), newJob("train", "batch"), newJob("agent", "system"), cron, waiting} {
		_, _, err := old.API.Jobs().Register(job, nil)
		testkit.NoError(t, err)
	}
	awaitAllocations(t, old, "agent ended train web")
	_, listed, err := old.API.Jobs().List(nil)
	testkit.NoError(t, err)
	lastSaved := listed.LastIndex
	saved, err := old.Save(t.Context())
	testkit.NoError(t, err)

	beforeLoss := time.Now()
	fresh := startNomad(t, token)
	createVariable(t, fresh, "joule/acme/certificate")
	afterLoss := time.Now()
	testkit.NoError(t, schedule(t.Context(), fresh.API, api.DefaultNamespace))
	ranAt := func(at time.Time) (map[nomad.JobID]time.Time, error) {
		if at.Before(beforeLoss) || at.After(afterLoss) {
			t.Errorf("Nomad is said to have started at %v, want %v to %v", at, beforeLoss, afterLoss)
		}
		running := map[nomad.JobID]time.Time{ownProbe: at}
		for _, name := range []string{"web", "train", "newer"} {
			running[nomad.JobID{Namespace: api.DefaultNamespace, ID: name}] = beforeLoss
		}
		return running, nil
	}
	refuses := func(s *Servers, want string) {
		t.Helper()
		if _, err := s.RestoreAlone(t.Context(), saved, beforeLoss, ranAt); !strings.Contains(fmt.Sprint(err), want) {
			t.Fatalf("got %v, want an error with %q", err, want)
		}
	}
	refuses(old, "hasn't lost its state")
	_, _, err = old.API.Keyring().Rotate(nil, nil)
	testkit.NoError(t, err)
	nothingRan := func(time.Time) (map[nomad.JobID]time.Time, error) { return nil, nil }
	if _, err := old.RestoreAlone(t.Context(), saved, beforeLoss, nothingRan); !errors.Is(err, errNotLost) {
		t.Fatalf("after a rotation of its key: got %v", err)
	}
	stranger := *fresh
	stranger.SecretsKey = func() (string, error) { return "another key", nil }
	refuses(&stranger, "another secrets_key_file")
	for _, path := range []string{"joule/secrets/new", "joule/keys/new", "nomad/jobs/newdb"} {
		createVariable(t, fresh, path)
		refuses(fresh, path)
		testkit.Must(fresh.API.Variables().Delete(path, nil))
	}
	_, _, err = fresh.API.Jobs().Register(newJob("new", "service"), nil)
	testkit.NoError(t, err)
	refuses(fresh, `the job "new" of default`)
	_, _, err = fresh.API.Jobs().Deregister("new", false, nil)
	testkit.NoError(t, err)
	errLedger := errors.New("the ledger can't be read")
	if _, err := fresh.RestoreAlone(t.Context(), saved, beforeLoss, func(time.Time) (map[nomad.JobID]time.Time, error) { return nil, errLedger }); !errors.Is(err, errLedger) {
		t.Fatalf("without the ledger: got %v", err)
	}

	cutOff := *fresh
	cutOff.API = testkit.Must(api.NewClient(&api.Config{Address: fresh.API.Address(), SecretID: token, HttpClient: &http.Client{Transport: losesSnapshots{}}}))
	stopped, err := cutOff.RestoreAlone(t.Context(), saved, beforeLoss, ranAt)
	if !errors.Is(err, nomad.ErrUnreachable) || len(stopped) == 0 {
		t.Fatalf("without Nomad's answer: got %v and the stopped jobs %v", err, stopped)
	}

	stopped, err = fresh.RestoreAlone(t.Context(), saved, beforeLoss, ranAt)
	testkit.NoError(t, err)
	if got := fmt.Sprint(stopped); got != "[default/agent default/cron default/ended default/newer default/train default/waiting]" {
		t.Errorf("stopped: got %s", got)
	}
	if got := jobsWithAllocations(t, fresh); got != "web" {
		t.Errorf("hosts would start allocations of %q", got)
	}
	for _, name := range []string{"web", "ended", "train", "agent", "cron", "waiting"} {
		want, _, oldErr := old.API.Jobs().Info(name, nil)
		got, _, err := fresh.API.Jobs().Info(name, nil)
		testkit.NoError(t, oldErr, err)
		if name != "web" {
			if *got.JobModifyIndex <= lastSaved {
				t.Errorf("%s: Nomad takes it for stopped since its submission, and would forget it at once", name)
			}
			want.Stop, want.Status = new(true), new("dead")
			want.Version, want.SubmitTime, want.ModifyIndex, want.JobModifyIndex = got.Version, got.SubmitTime, got.ModifyIndex, got.JobModifyIndex
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: stopped is %t and its status %s, or its definition has changed", name, *got.Stop, *got.Status)
		}
		versions, _, _, err := fresh.API.Jobs().Versions(name, false, nil)
		if err != nil || *versions[0].Stop != *got.Stop {
			t.Errorf("%s: its newest version, which `joule deploy` reads, differs from the job: %v", name, err)
		}
	}
	deployments, _, err := fresh.API.Jobs().Deployments("ended", true, nil)
	if err != nil || len(deployments) > 0 {
		t.Errorf("got %v and %d deployments, whose failure could revert the job", err, len(deployments))
	}
	if summary, _, err := fresh.API.Jobs().Summary("train", nil); err != nil || summary.Summary["g"].Starting > 0 {
		t.Errorf("the summary: got %v, %v", summary, err)
	}
	password, _, err := fresh.API.Variables().Read("nomad/jobs/db", nil)
	if err != nil || password.Items["backup_password"] != "kept" {
		t.Errorf("the database's variable: got %v, %v", password, err)
	}
	if testkit.Must(fresh.Token()) != token || fresh.isManagementToken(t.Context(), oldToken) {
		t.Error("the replaced management token is back")
	}
	refuses(fresh, "hasn't lost its state")

	_, _, err = fresh.API.Jobs().Register(newJob("ended", "service"), nil)
	testkit.NoError(t, err)
	awaitAllocations(t, fresh, "ended web")
}
