package admission

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestNoFieldIsLostSilently(t *testing.T) {
	canonical := plainJob(service(api.Service{Name: "s"}))
	canonical.Canonicalize()
	everyDefault, _ := json.Marshal(api.JobRegisterRequest{Job: canonical})
	inGroup := func(fields string) string {
		return `{"Job":{"Name":"shop","TaskGroups":[{"Name":"web",` + fields + `}]}}`
	}
	const disconnect = `"Disconnect":{"LostAfter":1}`
	for _, c := range []struct{ body, version, warning, refusal string }{
		{string(everyDefault), "1.6.2", "", ""},
		{inGroup(`"MaxRunDuration":null,"A":0,"B":"","C":false,"D":[],"E":{},"count":2,"Meta":{"any":"key"}`), "1.6.2", "", ""},
		{inGroup(`"Tasks":[{"Config":{"any":{"key":1}}}]`), "1.6.2", "", ""},
		{inGroup(`"MaxRunDuration":60`), "2.0.3", "", `group "web": max_run_duration: Joule doesn't know`},
		{inGroup(`"maxrunduration":60`), "1.6.2", "", `max_run_duration`},
		{inGroup(`"Tasks":[{"Name":"app","Schedule":{"Cron":{"End":"0 17"}}}]`), "1.6.2", "", `task "app": schedule: it needs Nomad 1.8.0`},
		{inGroup(disconnect), "1.6.2", `group "web": disconnect: is ignored: it needs Nomad 1.8.0, and this cluster has 1.6.2`, ""},
		{inGroup(disconnect), "1.11.3", "", ""},
		{inGroup(`"Tasks":[{"Name":"app","Templates":[{"Once":true}]}]`), "1.10.1", `task "app": template: once: is ignored`, ""},
		{inGroup(`"Volumes":{"d":{"Name":"d","Future":1}}`), "1.11.3", `group "web": volume "d": "Future": is ignored: Joule doesn't know`, ""},
		{inGroup(`"Tasks":[{"Name":"app","Identities":[{"Env":true}]}]`), "1.6.2", "", ""},
		{inGroup(`"Tasks":[{"Name":"app","Identities":[{"Name":"other"}]}]`), "1.6.2", `task "app": identity: is ignored`, ""},
		{inGroup(`"Tasks":[{"Name":"app","Identities":[{},{"Name":"other"}]}]`), "1.6.2", `task "app": identity: is ignored`, ""},
		{`{"Future":true}`, "1.11.3", `"Future": is ignored`, ""},
	} {
		var req api.JobRegisterRequest
		if err := json.Unmarshal([]byte(c.body), &req); err != nil {
			t.Fatal(err)
		}
		warnings, err := CheckFields(NewFields([]byte(c.body), &req), c.version)
		if !says(strings.Join(warnings, "\n"), c.warning) || (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%.100s with Nomad %s: got %q, %v; want %q, %q", c.body, c.version, warnings, err, c.warning, c.refusal)
		}
	}
}

// says reports whether text has want in it, or is empty like want.
func says(text, want string) bool {
	return (text == "") == (want == "") && strings.Contains(text, want)
}

func TestPlacementWarning(t *testing.T) {
	hosts := map[string][]string{"default": {"eu-1", "dc1"}, "gpu": {"us-1"}}
	for _, c := range []struct{ pool, datacenters, want string }{
		{"", "", ""},
		{"", "*", ""},
		{"default", "home eu-*", ""},
		{"all", "us-1", ""},
		{"", "home", `datacenters: no host is in ["home"], so the job waits until one joins there. The hosts are in ["dc1" "eu-1"]`},
		{"", "us-1", "datacenters"},
		{"gateways", "*", `node_pool: no host is in "gateways"`},
	} {
		got := PlacementWarning(&api.Job{NodePool: &c.pool, Datacenters: strings.Fields(c.datacenters)}, hosts)
		if !says(got, c.want) {
			t.Errorf("%q in pool %q: got %q, want %q", c.datacenters, c.pool, got, c.want)
		}
	}
}

func TestJobIsKeptAwayFromConsulWithWarnings(t *testing.T) {
	job := plainJob(func(_ *api.Job, g *api.TaskGroup, task *api.Task) {
		g.Consul, task.Consul = &api.Consul{Partition: "a"}, &api.Consul{}
		g.Services = []*api.Service{{Name: "first"}, {Name: "explicit", Provider: "nomad"}}
		task.Services = []*api.Service{{Name: "second"}}
		g.EphemeralDisk = &api.EphemeralDisk{Migrate: new(true)}
	})
	warnings, err := Admit(job, DefaultPolicy())
	want := []string{`service "first": provider`, "consul", `task "app": service "second": provider`, `task "app": consul`, "ephemeral_disk.migrate"}
	if err != nil || len(warnings) != len(want) {
		t.Fatalf("got %q, %v", warnings, err)
	}
	for i, field := range want {
		if !strings.HasPrefix(warnings[i], `group "web": `+field) {
			t.Errorf("got %q, want a warning of %s", warnings[i], field)
		}
	}
	group := job.TaskGroups[0]
	task := group.Tasks[0]
	if group.Consul != nil || task.Consul != nil || group.Services[0].Provider != "nomad" || task.Services[0].Provider != "nomad" {
		t.Error("the job still uses Consul")
	}
}

func TestAnUntestedFieldIsRemovedWithAWarning(t *testing.T) {
	for field, block := range map[string]string{
		"RunOnFirstRender": `"Templates":[{"DestPath":"local/a","EmbeddedTmpl":"a","ChangeScript":{"RunOnFirstRender":true}}]`,
		"ExtraClaims":      `"Identity":{"ExtraClaims":["a"]}`,
	} {
		job := jobWithGroup(t, tasksWith(Driver, `"image":"busybox"`, ","+block))
		unknownFields := func() []NewField { return NewFields(testkit.Must(json.Marshal(job)), job) }
		warnings, err := CheckFields(unknownFields(), "2.0.3")
		if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], field+`": is ignored`) {
			t.Errorf("%s: got the warnings %q, %v", field, warnings, err)
		}
		if _, err := MakeStartable(job); err != nil {
			t.Fatal(err)
		}
		if left := unknownFields(); len(left) > 0 {
			t.Errorf("%s: the job still has %v", field, left)
		}
	}
}

func TestARunTimeLimitOfZeroIsRemoved(t *testing.T) {
	job := jobWithGroup(t, `"MaxRunDuration":0`)
	if _, err := MakeStartable(job); err != nil || job.TaskGroups[0].MaxRunDuration != nil {
		t.Errorf("got %v, %v", job.TaskGroups[0].MaxRunDuration, err)
	}
}
