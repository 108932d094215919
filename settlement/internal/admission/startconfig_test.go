package admission

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/nomad/api"
	"github.com/zclconf/go-cty/cty"
	"pgregory.net/rapid"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/agenttest"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/driver/plugin"
	"github.com/joulecloud/joule/internal/testkit"
)

// refusalOf returns why the front refuses a job, or "".
func refusalOf(job *api.Job) string {
	_, err := Admit(job, DefaultPolicy())
	if err == nil {
		_, err = MakeStartable(job)
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

// wantRefusal wants a part of the job's refusal. "" wants the job accepted.
func wantRefusal(t *testing.T, given string, job *api.Job, want string) {
	t.Helper()
	if got := refusalOf(job); (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Errorf("%s: got %q, want %q", given, got, want)
	}
}

// withConfig returns the JSON field of a group's only task, which has an image unless config replaces it.
func withConfig(config, more string) string {
	return tasksWith("joule", `"image":"app:1",`+config, more)
}

const hostdReached = "hostd has the request"

// driverBeforeHostd returns the real driver, with a hostd that answers every request with hostdReached.
func driverBeforeHostd(t *testing.T) *plugin.Driver {
	t.Helper()
	dir := testkit.Must(os.MkdirTemp("", "hostd")) // the test's own is too long for a socket
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	socket, config := filepath.Join(dir, "s"), filepath.Join(dir, "hostd.hcl")
	hostd := &httptest.Server{Listener: testkit.Must(net.Listen("unix", socket)), Config: &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusForbidden)
			_ = json.NewEncoder(w).Encode(hostapi.Error{Code: hostapi.ErrRefused, Message: hostdReached})
		})}}
	hostd.Start()
	t.Cleanup(hostd.Close)
	testkit.WriteFile(t, config, fmt.Sprintf("data_dir = %q\nsocket = %q\n", dir, socket))
	driver := plugin.New(t.Context(), agenttest.Logger())
	testkit.NoError(t, driver.SetConfig(&nomadpb.SetConfigRequest{
		MsgpackConfig: testkit.Must(nomadplugin.Encode(plugin.Config{HostdConfig: config})),
		NomadConfig:   &nomadpb.NomadConfig{Driver: &nomadpb.NomadDriverConfig{}},
	}))
	return driver
}

// startRefusal returns why the driver refuses a task of 64 MiB without asking its host, or "".
func startRefusal(t *testing.T, driver *plugin.Driver, config map[string]any) string {
	t.Helper()
	var text strings.Builder
	for name, value := range config {
		fmt.Fprintf(&text, "%s = %s\n", name, testkit.Must(json.Marshal(value)))
	}
	var parsed map[string]any
	agenttest.Parse(t, driver.TaskConfigSchema(), text.String(), &parsed)
	task := agenttest.Task(t, "app", parsed)
	task.AllocDir = t.TempDir()
	testkit.NoError(t, os.Mkdir(filepath.Join(task.AllocDir, "app"), 0o755))
	_, err := driver.StartTask(task)
	if strings.Contains(err.Error(), hostdReached) {
		return ""
	}
	return err.Error()
}

func TestAdmissionRefusesExactlyWhatTheDriverRefuses(t *testing.T) {
	const model = `"type":"model","target":"/m","source":"hf://org/name"`
	driver := driverBeforeHostd(t)
	for config, want := range map[string]string{
		`"mount":[{"source":"local/conf","target":"/c"}]`:              `a path takes type = "bind"`,
		`"mounts":[{"source":"/srv/x","target":"/c"}]`:                 `a path takes type = "bind"`,
		`"mount":[{"type":"volume","target":"/c"}]`:                    "must be the volume's name",
		`"mount":[{"type":"bind","target":"/c"}]`:                      "must have a source",
		`"mount":[{"type":"bind","source":"local"}]`:                   "must be absolute",
		`"mount":[{"type":"tmpfs","source":"a","target":"/c"}]`:        "no source",
		`"tmpfs":["/tmp:exec"]`:                                        "tmpfs[0]: must be",
		`"tmpfs":["/a","/tmp:size=much"]`:                              "tmpfs[1]: must be",
		`"tmpfs":["/tmp:mode=999"]`:                                    "tmpfs[0]: must be",
		`"tmpfs":["/proc/x"]`:                                          "tmpfs: would cover",
		`"volumes":["a:/b:rx"]`:                                        `must end with "ro", "rw" or neither`,
		`"volumes":["a:/b:ro,readonly"]`:                               `must end with "ro", "rw" or neither`,
		`"volumes":[".:/app"]`:                                         "only what is in it can be mounted",
		`"volumes":["private/x:/x"]`:                                   "only what is in it can be mounted",
		`"volumes":["local:/"]`:                                        "volumes: would cover",
		`"memory_hard_limit":32`:                                       "must be at least the task's memory of 64",
		`"memory_hard_limit":"63"`:                                     "must be at least the task's memory of 64",
		`"log_keep":4`:                                                 "log_keep: must be",
		`"log_keep":"1g"`:                                              "log_keep: must be",
		`"log_keep":"63k"`:                                             "log_keep: must be",
		`"log_keep":"65m"`:                                             "log_keep: must be",
		`"shm_size":"99t"`:                                             "shm_size: must be from",
		`"image_pull_timeout":"100h"`:                                  "image_pull_timeout: must be a duration up to 2h",
		`"image_pull_timeout":"0s"`:                                    "image_pull_timeout: must be",
		`"image_pull_timeout":"1d"`:                                    "image_pull_timeout: must be",
		`"image":"My App"`:                                             "image: not a reference",
		`"image":"Registry/App:1"`:                                     "image: not a reference",
		`"image":"app@sha256:12"`:                                      "image: not a reference",
		`"image":"oci:../x"`:                                           "may not lead out",
		`"cap_add":["net_rwa"]`:                                        "cap_add[0]: not a capability",
		`"cap_add":["all","CAP_"]`:                                     "cap_add[1]: not a capability",
		`"cap_drop":["everything"]`:                                    "cap_drop[0]: not a capability",
		`"reach":["db"]`:                                               "reach[0]: must be GROUP.JOB.internal",
		`"reach":["db.shop.internal:5432"]`:                            "reach[0]",
		`"reach":["db.shop.acme.internal"]`:                            "has no namespace",
		`"working_dir":"w"`:                                            "working_dir: must be absolute",
		`"devices":["0"]`:                                              "must be the UUID",
		`"network_mode":"container:proxy"`:                             "not with others",
		`"dns_servers":["1.1.1.1 8.8.8.8"]`:                            "dns: must not",
		`"sysctl":[{"kernel.shmx":"1"}]`:                               "sysctl: isn't a task's own",
		`"pool":[{"active":1,"ready_file":"/r","ready_log":"up"}]`:     "pool.ready_file, ready_log: one of them",
		`"pool":[{"active":1,"ready_log":"("}]`:                        "pool.ready_log: must be a regular expression",
		`"pool":[{"active":1,"restart_after":"soon"}]`:                 "pool.restart_after",
		`"pool":[{"active":1,"on_promote":"SIGUSR3"}]`:                 "pool.on_promote",
		`"mount":[{"type":"model","target":"/m","source":"org/name"}]`: "mount[0].source",
		`"mount":[{` + model + `,"endpoint":"ftp://hub"}]`:             "mount[0].endpoint",
		`"mount":[{` + model + `,"auth_secret":"a b"}]`:                "mount[0].auth_secret",
		`"mount":[{` + model + `,"include":["["]}]`:                    "mount[0].include",
		`"mount":[{"source":"a","target":"/a","include":["*"]}]`:       `need type = "model"`,

		`"auth":[{"username":"a","password":"b","server_address":"ghcr.io"}]`: "comes from another registry",

		`"mount":[{"source":"data","target":"/c"},{` + model + `,"include":["*.json"]}]`:                        "",
		`"tmpfs":["/tmp:noexec,size=1m"],"volumes":["local/a:/b:ro,z"],"memory_hard_limit":"64"`:                "",
		`"log_keep":0,"image_pull_timeout":"2h","cap_drop":["ALL"],"reach":["db.shop"],"pids_limit":"010"`:      "",
		`"image":"docker://r.example:5000/app","entrypoint":["/e",1],"args":[1,true],"labels":[{"a":1},{}]`:     "",
		`"pool":[{"active":"2","ready_log":"up","on_promote":"usr1"}],"service":[{"port":80,"wait":"2m"}]`:      "",
		`"ulimit":[{"nofile":1024}],"storage_opt":{"size":"1g"},"auth":[],"mount":{"source":"a","target":"/a"}`: "",

		// Only a host can judge these.
		`"cap_add":["sys_admin"],"pids_limit":9999999,"disk_limit":9999999,"runtime":"kata","ulimit":{"nofile":"99999999"}`: "",
		`"image":"oci:/srv/images/app","volumes":["/srv/media:/media"],"sysctl":[{"net.core.somaxconn":1}]`:                 "",
		`"image":"","command":"/bin/true"`: "",
	} {
		job := jobWithGroup(t, withConfig(config, `,"Resources":{"MemoryMB":64}`))
		onHost := startRefusal(t, driver, job.TaskGroups[0].Tasks[0].Config)
		wantRefusal(t, config, job, want)
		if (onHost == "") != (want == "") || !strings.HasSuffix(refusalOf(job), onHost) {
			t.Errorf("%s: the driver says %q, and admission %q", config, onHost, refusalOf(job))
		}
	}
}

func TestWhatFailsBeforeOrAfterTheDriverIsRefused(t *testing.T) {
	const artifact = `,"Artifacts":[{"GetterSource":"http://example.com/app.tar"}]`
	service := func(keys string) string {
		return withConfig(`"pool":[{"active":1}],"service":[{"port":80`+keys+`}]`, "")
	}
	const gpu = `,"Resources":{"Devices":[{"Name":"nvidia/gpu"}]}`
	scaling := func(policy string) string { return `"Scaling":{"Min":0,"Max":4,"Policy":{` + policy + `}},` }
	for given, want := range map[string]string{
		withConfig(`"pids_limit":1.5`, ""):                                       "pids_limit: has a number that isn't whole",
		withConfig(`"//":"${a} comment","auth":{"//":""}`, ""):                   "",
		withConfig(`"init":1`, ""):                                               "init: must be a bool",
		withConfig(`"init":"1"`, ""):                                             "",
		withConfig(`"labels":{"a":"b"}`, ""):                                     "labels: must be a list(map(string))",
		withConfig(`"devices":"GPU-a"`, ""):                                      "devices: want a list",
		service(`,"wait":"2h"`):                                                  "service.wait: must be a time",
		service(`,"wait":30`):                                                    "service.wait: must be a time",
		service(`,"names":["localhost"]`):                                        "service.names: must be host names",
		service(`,"names":["a.example"],"private":true`):                         "a private service has no public names",
		service(`,"max_concurrency":0`):                                          "service.max_concurrency",
		service(`,"passthrough":true`):                                           "service.passthrough",
		scaling(`"target":99`) + service(""):                                     "scaling.policy.target",
		scaling(`"idle":"never"`) + service(""):                                  "scaling.policy.idle",
		scaling(`"standby":4`) + service(""):                                     "scaling.policy.standby",
		scaling(`"target":1,"cooldown":"1m"`) + service(""):                      "scaling.policy.cooldown",
		scaling(`"target":1`) + withConfig(`"init":true`, ""):                    "add a service block",
		scaling(`"target":8,"idle":"90s"`) + service(""):                         "",
		scaling(`"cooldown":"1m"`) + withConfig(`"init":true`, ""):               "",
		`"Count":4,` + withConfig(`"pool":{"active":1,"standby":"running"}`, ""): "count must be at most 3",

		`"Count":20,` + withConfig(`"pool":{"active":1}`, gpu):                                               "a pool with GPUs may have one standby more than it has slots: count must be at most 3",
		`"Count":20,` + withConfig(`"pool":{"active":10}`, gpu):                                              "",
		`"Count":20,` + withConfig(`"pool":{"active":1}`, ""):                                                "",
		`"Count":4,` + withConfig(`"pool":{"active":1},"devices":["GPU-a"]`, ""):                             "count must be at most 3",
		`"Count":4,` + scaling(`"idle":"1m"`) + withConfig(`"pool":{"active":1},"service":{"port":80}`, gpu): "",

		withConfig(`"load":"app.tar"`, ""):                                      `no host has this file (got "local/app.tar")`,
		withConfig(`"load":"/local/app.tar"`, ""):                               "download it as an artifact",
		withConfig(`"image":"docker-archive:local/app.tar"`, ""):                "download it as an artifact",
		withConfig(`"image":"oci:${NOMAD_TASK_DIR}/app"`, ""):                   "download it as an artifact",
		withConfig(`"load":"app.tar"`, artifact):                                "",
		withConfig(`"load":"app.tar"`, `,"DispatchPayload":{"File":"app.tar"}`): "",
		withConfig(`"image":"oci:/alloc/app"`, ""):                              "", // another task may build it

	} {
		wantRefusal(t, given, jobWithGroup(t, given), want)
	}
}

func TestValuesWithVariablesAreLeftToTheHost(t *testing.T) {
	const group = `"Networks":[{"Mode":"bridge","DynamicPorts":[{"Label":"http"}]}],`
	for config, want := range map[string]string{
		`"image":"${X}","auth":[{"username":"${X}","password":"${X}","server_address":"ghcr.io"}]`:         "",
		`"image":"","command":"${X}","work_dir":"${X}","hostname":"${X}","pids_limit":"${X}","tty":"${X}"`: "",
		`"load":"${X}","log_keep":"${X}","image_pull_timeout":"${X}","memory_hard_limit":"${X}"`:           "",
		`"volumes":["${X}"],"tmpfs":["${X}"],"cap_add":["${X}"],"reach":["${X}"],"ports":["${X}"]`:         "",
		`"mount":[{"type":"${X}","source":"a/b","target":"/a"},{"source":"a","target":"${X}"}]`:            "",
		`"mounts":[{"type":"model","source":"hf://${X}","target":"/m","include":["*"]}]`:                   "",
		`"ulimit":{"nofile":"${X}"},"storage_opt":{"size":"${X}"},"sysctl":[{"${X}":"1"}]`:                 "",
		`"pool":[{"active":1,"ready_http":"http://127.0.0.1:${NOMAD_PORT_http}/","fence":"${X}"}]`:         "",
		`"pool":[{"active":1,"ready_http":"${X}","ready_file":"${X}"}]`:                                    "", // one may be empty
		`"volumes":"${split(X)}","work_dir":"${NOMAD_TASK_DIR}/w","shm_size":"%{ if true }1%{ endif }"`:    "",

		// The rest of such a config is still checked.
		`"pool":[{"active":1,"ready_http":"http://127.0.0.1:${NOMAD_PORT_http}","ready_log":"up"}]`: "one of them says",
		`"volumes":["${X}:/a","b:/b:rx"]`:                          "volumes[1]",
		`"mount":[{"source":"${NOMAD_TASK_DIR}/c","target":"/c"}]`: `a path takes type = "bind"`,
		`"pool":[{"active":"${X}"}]`:                               "pool.active", // the servers read it as it is written
	} {
		wantRefusal(t, config, jobWithGroup(t, group+withConfig(config, `,"Env":{"X":"x"}`)), want)
	}
}

// jobWithArg returns a job with variables of each origin.
func jobWithArg(text string) *api.Job {
	return plainJob(func(job *api.Job, group *api.TaskGroup, task *api.Task) {
		job.SetMeta("of-job", "")
		job.ParameterizedJob = &api.ParameterizedJobConfig{MetaRequired: []string{"required"}, MetaOptional: []string{"optional"}}
		group.SetMeta("of.group", "")
		group.Networks[0].DynamicPorts = []api.Port{{Label: "http"}, {Label: "my-db"}}
		task.SetMeta("task", "")
		task.Env = map[string]string{"X": "x", "app.mode": "a"}
		task.Config = map[string]any{"image": "a", "args": []any{text}}
	})
}

func TestVariablesThatNoHostHasAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		"${NOMAD_PORT_typo}":                `args: the Nomad client would fail to evaluate "${NOMAD_PORT_typo}": name a port`,
		"${NOMAD_ADDR_HTTP}":                "name a port",
		"${NOMAD_HOST_PORT_typo}":           "name a port",
		"${NOMAD_PORT_my-db}":               "with _ for each -",
		"${NOMAD_HOST_IP_my_db}":            "with its label unchanged",
		"${NOMAD_META_x}":                   `"${NOMAD_META_x}": declare the key`,
		"${NOMAD_META_Task}":                "declare the key",
		"${NOMAD_META_of-job}":              "declare the key in a meta block or in the job's meta_optional, and write _ for each -",
		"${upper(NOMAD_META_x)}":            "declare the key",
		"mv ${X%.txt} b":                    `"${X%.txt}": put text that is meant for a shell`,
		"${#X} ${X}":                        `"${#X}"`,
		"${X:-def}":                         `"${X:-def}"`,
		`${X:-"${Y}"}`:                      `${X:-\"${Y}\"}`,
		"${X/a/b}":                          `"${X/a/b}"`,
		"${X[@]}":                           `"${X[@]}"`,
		"${X-def}":                          `"${X-def}"`,
		"${X":                               `"${X"`,
		"${X%/*}":                           `"${X%/*}"`,
		"${#X}" + strings.Repeat(" a", 500): `"${#X}"`,
		"${foo.bar}":                        `"${foo.bar}": set the variable`,
		"${var.name}":                       `"${var.name}"`,
		"${ HOME }":                         "write $HOME for a shell",
		"%{if true}${X##*/}%{endif}":        `"${X##*/}"`,

		"${NOMAD_PORT_http} ${NOMAD_ADDR_my_db} ${NOMAD_HOST_IP_my-db} ${NOMAD_ALLOC_PORT_http} ${NOMAD_ALLOC_ID}": "",
		"${NOMAD_META_of_job} ${NOMAD_META_OF_JOB} ${NOMAD_META_of.group} ${NOMAD_META_task}":                      "",
		"${NOMAD_META_required} ${NOMAD_META_OPTIONAL} ${NOMAD_META_joule_retries}":                                "",
		`${app.mode} ${attr.cpu.arch} ${env["a-b"]} ${upper(X)} ${1 + 2} ${"{"} ${X/*}*/} ${"}"} ${"\"}"} $${#X}`:  "",
		`${true ? X : nope} ${jsonencode([for a in [1] : {b = {c = "${a}"}}])}`:                                    "",
		"${" + strings.Repeat("(", 1<<20) + "}":                                                                    "", // too deep for the parser
	} {
		wantRefusal(t, fmt.Sprintf("%.200s", text), jobWithArg(text), want)
	}

	withGPU := func(text string) *api.Job {
		job := jobWithArg(text)
		job.TaskGroups[0].Tasks[0].Resources = &api.Resources{Devices: []*api.RequestedDevice{{Name: "nvidia/gpu"}}}
		return job
	}
	wantRefusal(t, "a device's variable", withGPU("${NVIDIA_VISIBLE_DEVICES}"), "")
	wantRefusal(t, "a port beside a device", withGPU("${NOMAD_PORT_typo}"), "name a port")
}

// Admission reads a text in pieces, and the Nomad client as a whole.
func TestNoTextThatHCLEvaluatesIsRefused(t *testing.T) {
	pieces := []string{"${", "${", "}", "}", "{", "$", "%", "%{", `"`, `\`, "X", "X", "Y", " ", "\n", "#", "/*", "*/", "~", "1", ":", "[", "]",
		"${X}", `${"$"}`, `"}"`, `"{"`, "true ? ", "%{if false}", "%{endif}", "%{for Y in [1]}", "%{endfor}"}
	client := &hcl.EvalContext{Variables: map[string]cty.Value{"X": cty.StringVal("x")}}
	rapid.Check(t, func(t *rapid.T) {
		for range 200 {
			text := strings.Join(rapid.SliceOfN(rapid.SampledFrom(pieces), 1, 8).Draw(t, "text"), "")
			expression, faults := hclsyntax.ParseTemplate([]byte(text), "", hcl.InitialPos)
			if !faults.HasErrors() {
				_, faults = expression.Value(client)
			}
			if faults.HasErrors() {
				continue
			}
			if refusal := refusalOf(jobWithArg(text)); refusal != "" {
				t.Fatalf("%q: %s", text, refusal)
			}
		}
	})
}

func TestWorkDoesNotGrowWithPortsTimesTasks(t *testing.T) {
	allocated := func(ports, tasks int) int64 {
		job := plainJob(func(_ *api.Job, group *api.TaskGroup, _ *api.Task) {
			group.Networks = []*api.NetworkResource{{DynamicPorts: make([]api.Port, ports)}}
			group.Tasks = nil
			for range tasks {
				group.AddTask(api.NewTask("app", Driver).SetConfig("image", "app"))
			}
		})
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		wantRefusal(t, "a large group", job, "")
		runtime.ReadMemStats(&after)
		return int64(after.TotalAlloc - before.TotalAlloc)
	}
	const ports, tasks = 10_000, 500
	if both, apart := allocated(ports, tasks), allocated(ports, 1)+allocated(1, tasks); both > 2*apart {
		t.Errorf("many ports and many tasks take %d bytes together, and %d apart", both, apart)
	}
}
