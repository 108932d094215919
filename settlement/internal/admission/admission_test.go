package admission

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"time"

	"github.com/hashicorp/nomad/api"
)

// plainJob is a job that passes. edit changes it.
func plainJob(edit func(*api.Job, *api.TaskGroup, *api.Task)) *api.Job {
	task := api.NewTask("app", Driver)
	task.Config = map[string]any{"image": "busybox"}
	group := api.NewTaskGroup("web", 2).AddTask(task)
	group.Networks = []*api.NetworkResource{{Mode: "bridge", DynamicPorts: []api.Port{{Label: "http", To: 80}}}}
	job := (&api.Job{ID: new("shop")}).AddTaskGroup(group)
	edit(job, group, task)
	return job
}

func artifact(source string, options map[string]string) func(*api.Job, *api.TaskGroup, *api.Task) {
	return func(_ *api.Job, _ *api.TaskGroup, t *api.Task) {
		t.Artifacts = []*api.TaskArtifact{{GetterSource: &source, GetterOptions: options}}
	}
}

func service(s api.Service) func(*api.Job, *api.TaskGroup, *api.Task) {
	return func(_ *api.Job, g *api.TaskGroup, _ *api.Task) { g.Services = []*api.Service{&s} }
}

func helper(hook string, r api.Resources) func(*api.Job, *api.TaskGroup, *api.Task) {
	return func(_ *api.Job, g *api.TaskGroup, _ *api.Task) {
		g.AddTask(api.NewTask("helper", Driver).Require(&r).SetLifecycle(&api.TaskLifecycle{Hook: hook}))
	}
}

func keepData(operator, limit string) func(*api.Job, *api.TaskGroup, *api.Task) {
	return func(j *api.Job, g *api.TaskGroup, _ *api.Task) {
		j.SetMeta(keepDataMeta, "true")
		g.Constrain(api.NewConstraint("${attr.driver.joule.supplier}", operator, limit))
	}
}

func TestRefusalsNameTheField(t *testing.T) {
	type job = *api.Job
	type group = *api.TaskGroup
	type task = *api.Task
	tcp := []api.ServiceCheck{{Type: "tcp"}}
	converted := []string{"static", "provider", "check.type", "check.port", "address"} // so only a stored job is refused
	for _, c := range []struct {
		field    string // "": admitted
		hostOnly bool   // admitted where the operator allows host resources
		edit     func(job, group, task)
	}{
		{"", false, func(job, group, task) {}},
		{"", false, func(j job, _ group, _ task) { j.Canonicalize() }},
		{"", false, service(api.Service{Name: "s", PortLabel: "http", Checks: tcp})},
		{"", false, artifact("https://example.com/${attr.cpu.arch}/a.tar.gz?x=1", map[string]string{"checksum": "sha256:00ff"})},
		{"", false, helper("prestart", api.Resources{MemoryMB: new(1024)})},
		{"type", false, func(j job, _ group, _ task) { j.Type = new("system") }},
		{"type", false, func(j job, _ group, _ task) { j.Type = new("sysbatch") }},
		{"priority", false, func(j job, _ group, _ task) { j.Priority = new(51) }},
		{"", false, keepData("distinct_hosts", "true")},
		{"", false, keepData("distinct_property", "")},
		{keepDataMeta, false, keepData("distinct_property", "2")},
		{keepDataMeta, false, keepData("distinct_hosts", "false")},
		{keepDataMeta, false, func(_ job, _ group, t task) { t.SetMeta(keepDataMeta, "true") }},
		{"multiregion", false, func(j job, _ group, _ task) { j.Multiregion = &api.Multiregion{} }},
		{"group", false, func(j job, _ group, _ task) { j.TaskGroups = append(j.TaskGroups, nil) }},
		{`group "web": count`, false, func(_ job, g group, _ task) { g.Count = new(1 << 40) }},
		{`group "web": task "app": driver`, false, func(_ job, _ group, t task) { t.Driver = "raw_exec" }},
		{"update.canary", false, func(j job, _ group, _ task) { j.Update = &api.UpdateStrategy{Canary: new(1 << 30)} }},
		{"shutdown_delay", false, func(_ job, g group, _ task) { g.ShutdownDelay = new(time.Hour) }},
		{"shutdown_delay", false, func(_ job, _ group, t task) { t.ShutdownDelay = time.Hour }},
		{"csi_plugin", false, func(_ job, _ group, t task) { t.CSIPluginConfig = &api.TaskCSIPluginConfig{} }},
		{"vault", false, func(_ job, _ group, t task) { t.Vault = &api.Vault{} }},
		{`volume "d": type`, false, func(_ job, g group, _ task) { g.Volumes = map[string]*api.VolumeRequest{"d": {Type: "csi"}} }},
		{"volume", true, func(_ job, g group, _ task) { g.Volumes = map[string]*api.VolumeRequest{"d": {Type: "host"}} }},
		{"config.network_mode", true, func(_ job, _ group, t task) { t.Config["network_mode"] = "host" }},
		{"config.network_mode", true, func(_ job, _ group, t task) { t.Config["network_mode"] = "${NOMAD_META_mode}" }},
		{`port "ssh": static`, true, func(_ job, g group, _ task) { g.Networks[0].ReservedPorts = []api.Port{{Label: "ssh", Value: 22}} }},
		{"network.mode", false, func(_ job, g group, _ task) { g.Networks[0].Mode = "cni/lan" }},
		{"resources.memory", false, func(_ job, _ group, t task) { t.Resources = &api.Resources{MemoryMB: new(-1)} }},
		{"resources.device", false, func(_ job, _ group, t task) {
			t.Resources = &api.Resources{Devices: []*api.RequestedDevice{{Name: "usb"}}}
		}},
		{"connect", false, service(api.Service{Connect: &api.ConsulConnect{}})},
		{"provider", false, service(api.Service{Provider: "consul"})},
		{"identity.name", false, func(_ job, _ group, t task) { t.Identities = []*api.WorkloadIdentity{{Name: "consul_default"}} }},
		{"network.cni", false, func(_ job, g group, _ task) {
			g.Networks[0].CNI = &api.CNIConfig{Args: map[string]string{"IP": "10.0.0.1"}}
		}},
		{"data", false, func(_ job, _ group, t task) { t.Templates = []*api.Template{{EmbeddedTmpl: new("{{ if")}} }},
		{"check.port", false, func(j job, g group, t task) {
			g.Networks[0].DynamicPorts[0].Label = "${NOMAD_META_port}"
			service(api.Service{PortLabel: "${NOMAD_META_port}", Checks: tcp})(j, g, t)
		}},
		{"check.type", false, service(api.Service{PortLabel: "http", Checks: []api.ServiceCheck{{Type: "http"}}})},
		{"check.port", false, service(api.Service{PortLabel: "22", Checks: tcp})},
		{"address", false, service(api.Service{PortLabel: "http", Address: "10.0.0.1", Checks: tcp})},
		{"artifact.source", false, artifact("git::https://example.com/a.git", nil)},
		{"artifact.source", false, artifact("github.com/a/b", nil)},
		{"artifact.source", false, artifact("https://example.com/${NOMAD_META_path}", nil)},
		{"artifact.options", false, artifact("https://example.com/a", map[string]string{"archive": "${NOMAD_META_x}"})},
		{"artifact.options.checksum", false, artifact("https://example.com/a?checksum=file:http://10.0.0.1/sums", nil)},
		{"artifact.options.checksum", false, artifact("https://example.com/a", map[string]string{"checksum": "file:http://10.0.0.1/sums"})},
		{"lifecycle", false, helper("prestart", api.Resources{MemoryMB: new(8192)})},
		{"lifecycle", false, helper("poststop", api.Resources{Devices: []*api.RequestedDevice{{Name: "nvidia/gpu"}}})},
	} {
		admit := Admit
		if slices.ContainsFunc(converted, func(field string) bool { return strings.HasSuffix(c.field, field) }) {
			admit = func(j job, p Policy) ([]string, error) { return nil, Check(j, p) }
		}
		_, err := admit(plainJob(c.edit), DefaultPolicy())
		refusal, refused := err.(*Refusal)
		if refused != (c.field != "") || refused && !strings.HasSuffix(refusal.Field, c.field) {
			t.Errorf("want a refusal of %q, got %v", c.field, err)
		}
		_, err = admit(plainJob(c.edit), Policy{MaxPriority: 50, AllowHostResources: true})
		if want := c.field == "" || c.hostOnly; want != (err == nil) {
			t.Errorf("%s, with host resources allowed: got %v", c.field, err)
		}
	}
}

func TestAdmittingAgainChangesNothing(t *testing.T) {
	job := plainJob(artifact("https://example.com/a", nil))
	if CheckGuarded(job) == nil {
		t.Error("a job with an artifact counts as guarded before its admission")
	}
	var versions [2]string
	for i := range versions {
		if _, err := Admit(job, DefaultPolicy()); err != nil {
			t.Fatal(err)
		}
		text, _ := json.Marshal(job)
		versions[i] = string(text)
	}
	if versions[0] != versions[1] || CheckGuarded(job) != nil {
		t.Errorf("want one constraint on guarded downloads, got\n%s\nthen\n%s", versions[0], versions[1])
	}
}

func TestStoredJobWithAnUncheckedTemplateNeedsConfinedHosts(t *testing.T) {
	job := plainJob(artifact("https://example.com/a", nil))
	task := job.TaskGroups[0].Tasks[0]
	task.Artifacts = nil
	task.Templates = []*api.Template{{SourcePath: new("local/in"), DestPath: new("local/out")}}
	if CheckGuarded(job) == nil {
		t.Error("it counts as guarded before its admission")
	}
	if _, err := Admit(job, DefaultPolicy()); err != nil {
		t.Fatal(err)
	}
	if err := CheckGuarded(job); err != nil {
		t.Error(err)
	}
}

func TestBatchGroupThatMayHoldUnpaidRoomIsWarned(t *testing.T) {
	job := plainJob(func(j *api.Job, g *api.TaskGroup, _ *api.Task) {
		j.Type = new("batch")
		g.AddTask(api.NewTask("large", Driver).Require(&api.Resources{MemoryMB: new(8192)}))
	})
	if warnings, err := Admit(job, DefaultPolicy()); err != nil || len(warnings) != 1 {
		t.Errorf("got %q, %v; want one warning", warnings, err)
	}
}

func TestQuota(t *testing.T) {
	demand := Demand(plainJob(helper("prestart", api.Resources{CPU: new(2500), MemoryMB: new(1024)})))
	if want := (Room{Tasks: 2, MHz: 5000, MemoryMiB: 2048}); demand != want {
		t.Fatalf("got %+v, want %+v", demand, want)
	}
	prices := Prices{Task: 1e9, Core: 1e9, GiB: 1e9} // 6 USD an hour for that
	small := DefaultQuota()
	small.MemoryMiB = 2047
	for _, c := range []struct {
		quota Quota
		funds Funds
		want  string
	}{
		{DefaultQuota(), Funds{1.001e9, prices}, ""},
		{DefaultQuota(), Funds{0.99e9, prices}, "10 minutes of that cost 1.00 USD, and you have 0.99 USD"},
		{DefaultQuota(), Funds{}, "you have 0.00 USD"}, // even where hosts ask for nothing
		{small, Funds{1e12, prices}, "resources.memory: your jobs would reserve 2048 MiB, and your quota is 2047"},
	} {
		err := CheckQuota(demand, c.quota, c.funds)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

func TestAStrictCapNeedsHostsThatThrottle(t *testing.T) {
	job := plainJob(func(j *api.Job, _ *api.TaskGroup, _ *api.Task) { j.SetMeta("joule_strict_cap", "true") })
	if _, err := Admit(job, DefaultPolicy()); err != nil || !requires(job.TaskGroups[0], "${attr.driver.joule.strict_cap}") {
		t.Errorf("got the constraints %v, %v", job.TaskGroups[0].Constraints, err)
	}
}

func TestUlimits(t *testing.T) {
	for _, c := range []struct {
		limits any
		want   string
	}{
		{[]any{map[string]any{"memlock": "-1"}}, "config.ulimit.memlock: a task gets its host's own limit at most"},
		{map[string]any{"stack": float64(67108864), "nofile": "1024:${NOMAD_META_most}"}, "[] <nil>"},
		{[]map[string]any{{"memlck": "1"}}, `(got "memlck")`},
		{map[string]any{"nofile": "2048:1024"}, "soft at most hard"},
		{map[string]any{"nofile": "64k"}, `(got "64k")`},
	} {
		job := plainJob(func(_ *api.Job, _ *api.TaskGroup, task *api.Task) { task.Config = map[string]any{"ulimit": c.limits} })
		if got := fmt.Sprint(Admit(job, DefaultPolicy())); !strings.Contains(got, c.want) {
			t.Errorf("%v: got %s, want %s", c.limits, got, c.want)
		}
	}
}
