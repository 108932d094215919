package admission

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/nomad/api"
)

// jobWithGroup returns a job as the nomad CLI sends it, from the JSON fields of its only group.
func jobWithGroup(t *testing.T, fields string) *api.Job {
	t.Helper()
	var job api.Job
	if err := json.Unmarshal([]byte(`{"ID":"shop","TaskGroups":[{"Name":"web",`+fields+`}]}`), &job); err != nil {
		t.Fatal(err)
	}
	return &job
}

// tasksWith returns the JSON field of a group's only task.
func tasksWith(driver, config, more string) string {
	return `"Tasks":[{"Name":"app","Driver":"` + driver + `","Config":{` + config + `}` + more + `}]`
}

func TestDockerJobsAreConverted(t *testing.T) {
	const bridge = `"Networks":[{"Mode":"bridge"}],`
	const httpPort = `"Networks":[{"Mode":"bridge","DynamicPorts":[{"Label":"http","To":80}]}],`
	const marked = `{"Type":"tcp","Header":{"Joule-Check":["http"]}}`
	docker, joule := tasksWith("docker", "", ""), tasksWith("joule", "", "")
	for name, c := range map[string]struct{ given, want, warnings string }{
		"no network":   {docker, bridge + joule, "driver network.mode"},
		"podman":       {bridge + tasksWith("podman", "", ""), bridge + joule, "driver"},
		"host mode":    {`"Networks":[{"Mode":"host","DynamicPorts":[{"Label":"http","To":80}]}],` + docker, httpPort + joule, "driver network.mode"},
		"static port":  {`"Networks":[{"Mode":"bridge","ReservedPorts":[{"Label":"http","Value":80}]}],` + docker, httpPort + joule, "driver static"},
		"mapped port":  {`"Networks":[{"Mode":"bridge","ReservedPorts":[{"Label":"http","Value":8080,"To":80}]}],` + docker, httpPort + joule, "driver static"},
		"stays closed": {tasksWith("docker", `"network_mode":"none"`, ""), tasksWith("joule", `"network_mode":"none"`, ""), "driver"},
		"a task's ports": {
			tasksWith("docker", `"port_map":[{"http":80}]`, `,"Resources":{"Networks":[{"MBits":10,"DynamicPorts":[{"Label":"http"}]}]}`),
			httpPort + tasksWith("joule", "", `,"Resources":{}`), "driver network.mode resources.network config.port_map",
		},
		"a service in Consul": {
			httpPort + `"Services":[{"Name":"s","Provider":"consul","PortLabel":"80","AddressMode":"driver",
				"Checks":[{"Type":"http"},{"Type":"tcp"},{"Type":"script"},{"Type":"tcp","SuccessBeforePassing":2},{"Type":"tcp","PortLabel":"22"}]}],` + docker,
			httpPort + `"Services":[{"Name":"s","Provider":"nomad","PortLabel":"http","AddressMode":"host",
				"Checks":[{"Type":"tcp","Header":{"Joule-Check":["http"]}},{"Type":"tcp"},{"Type":"tcp"}]}],` + joule,
			"driver provider address_mode check check check check",
		},
		"checks for Consul": {
			httpPort + `"Services":[{"Name":"s","Provider":"nomad","OnUpdate":"ignore_warnings","CheckRestart":{"Limit":3,"IgnoreWarnings":true},"Checks":[
				{"Type":"HTTP","Path":"/up","PortLabel":"80","AddressMode":"driver","TaskName":"app","Header":{"Host":["a"]},"TLSServerName":"a"},
				{"Type":"grpc","PortLabel":"http"}]}],` + docker,
			httpPort + `"Services":[{"Name":"s","Provider":"nomad","OnUpdate":"require_healthy","CheckRestart":{"Limit":3},"Checks":[
				{"Type":"tcp","Path":"/up","PortLabel":"http","TaskName":"app","Header":{"Host":["a"],"Joule-Check":["http"]}},
				{"Type":"tcp","PortLabel":"http"}]}],` + joule,
			"driver on_update check_restart.ignore_warnings check check check",
		},
		"checks of other addresses": {
			httpPort + `"Services":[{"Name":"s","Provider":"nomad","PortLabel":"http","Address":"192.0.2.1","Checks":[{"Type":"http"}]},
				{"Name":"t","Provider":"nomad","Checks":[{"Type":"http","PortLabel":"4646"},{"Type":"${NOMAD_META_type}","PortLabel":"http"}]}],` + docker,
			httpPort + `"Services":[{"Name":"s","Provider":"nomad","PortLabel":"http","Address":"192.0.2.1","Checks":[]},{"Name":"t","Provider":"nomad","Checks":[]}],` + joule,
			"driver check check check",
		},
		"checks of a port's number": {
			httpPort + `"Services":[{"PortLabel":"81","AddressMode":"alloc","Checks":[{"Type":"http"},{"Type":"tcp","PortLabel":"http"},{"Type":"tcp","AddressMode":"host"}]},
				{"Checks":[{"Type":"tcp","PortLabel":"82","AddressMode":"alloc"},{"Type":"tcp","PortLabel":"0","AddressMode":"alloc"},{"Type":"tcp","PortLabel":"65536","AddressMode":"alloc"}]}],` + docker,
			httpPort + `"Services":[{"PortLabel":"81","AddressMode":"alloc","Checks":[{"Type":"tcp","AddressMode":"alloc","Header":{"Joule-Check":["http"]}},{"Type":"tcp","PortLabel":"http"}]},
				{"Checks":[{"Type":"tcp","PortLabel":"82","AddressMode":"alloc"}]}],` + joule,
			"driver check check check check",
		},
		"a port's number without an address": {
			`"Networks":[{"Mode":"none","DynamicPorts":[{"Label":"a"}]}],"Services":[{"Checks":[{"Type":"tcp","PortLabel":"22","AddressMode":"alloc"}]}],` + joule,
			`"Networks":[{"Mode":"none","DynamicPorts":[{"Label":"a"}]}],"Services":[{"Checks":[]}],` + joule,
			"check",
		},
		"a port's number in a task's service": {
			httpPort + tasksWith("docker", "", `,"Services":[{"Checks":[{"Type":"tcp","PortLabel":"22","AddressMode":"alloc"}]}]`),
			httpPort + tasksWith("joule", "", `,"Services":[{"Checks":[]}]`),
			"driver check",
		},
		"a port that only a check uses": {
			`"Networks":[{"DynamicPorts":[{"Label":"http"}]}],"Services":[{"PortLabel":"http","Checks":[{"Type":"http"}]}],` + docker,
			`"Networks":[{"Mode":"bridge","DynamicPorts":[{"Label":"http"}]}],"Services":[{"PortLabel":"http","Checks":[` + marked + `]}],` + joule,
			"driver network.mode check",
		},
		"too many checks": {
			httpPort + `"Services":[{"PortLabel":"http","Checks":[` + strings.Repeat(marked+",", httpChecksMax) + marked + `]}],` + docker,
			httpPort + `"Services":[{"PortLabel":"http","Checks":[` + strings.Repeat(marked+",", httpChecksMax-1) + marked + `]}],` + joule,
			"driver check",
		},
		"constraints": {
			bridge + `"Constraints":[{"LTarget":"${attr.driver.docker.version}"},{"LTarget":"${attr.kernel.name}"},{"LTarget":"${attr.consul.version}"}],
				"Affinities":[{"LTarget":"${attr.driver.podman}"}],` + docker,
			bridge + `"Constraints":[{"LTarget":"${attr.kernel.name}"}],"Affinities":[],` + joule, "driver attribute attribute attribute",
		},
		"harmless keys": {
			bridge + tasksWith("docker", `"privileged":"false","volumes":["local/a:/a","/alloc/b:/b"]`, ""),
			bridge + tasksWith("joule", `"privileged":"false","volumes":["local/a:/a","/alloc/b:/b"]`, ""), "driver",
		},
		"an identity block, as the packaged Nomad parses it": {
			tasksWith("joule", "", `,"Identities":[{"Name":"other"},{"Env":true}]`),
			tasksWith("joule", "", `,"Identities":[{"Name":"other"}],"Identity":{"Env":true}`), "",
		},
		"a Joule job": {`"Networks":[{"Mode":"host"}],` + joule, `"Networks":[{"Mode":"host"}],` + joule, ""},
	} {
		t.Run(name, func(t *testing.T) {
			job, want := jobWithGroup(t, c.given), jobWithGroup(t, c.want)
			warnings, err := Convert(job, DefaultPolicy())
			if err != nil {
				t.Fatal(err)
			}
			if group := want.TaskGroups[0]; c.warnings != "" && len(group.Networks) > 0 && group.Networks[0].Mode != "none" {
				group.Constrain(api.NewConstraint("${attr.plugins.cni.version.bridge}", "is_set", ""))
			}
			if diff := cmp.Diff(want, job); diff != "" {
				t.Errorf("converted job (-want +got):\n%s", diff)
			}
			fields := strings.Fields(c.warnings)
			if len(warnings) != len(fields) {
				t.Fatalf("got the warnings %q, want one each of %q", warnings, fields)
			}
			for i, field := range fields {
				if !strings.Contains(warnings[i], ": "+field+": ") {
					t.Errorf("got the warning %q, want one of %s", warnings[i], field)
				}
			}
			again, err := Convert(job, DefaultPolicy())
			if err != nil || len(again) > 0 || !cmp.Equal(want, job) {
				t.Errorf("a second conversion changed the job: %q, %v", again, err)
			}
			if _, err := Admit(job, DefaultPolicy()); err != nil {
				t.Errorf("the converted job is refused: %v", err)
			}
			renamed := jobWithGroup(t, strings.NewReplacer(`"docker"`, `"joule"`, `"podman"`, `"joule"`).Replace(c.given))
			if _, err := Convert(renamed, DefaultPolicy()); err != nil {
				t.Fatalf("with our driver's name: %v", err)
			}
			want = jobWithGroup(t, c.want)
			if group := want.TaskGroups[0]; len(group.Networks) > 0 && group.Networks[0].Mode == "bridge" {
				group.Constrain(api.NewConstraint("${attr.plugins.cni.version.bridge}", "is_set", ""))
			}
			keepsItsMeaning := name == "no network" || name == "host mode" // see TestJouleJobsKeepTheirMeaning
			if diff := cmp.Diff(want, renamed); diff != "" && !keepsItsMeaning {
				t.Errorf("with our driver's name (-want +got):\n%s", diff)
			}
		})
	}
}

func TestDockerJobsThatCannotWorkAreRefusedByName(t *testing.T) {
	const twoPorts = `"Networks":[{"DynamicPorts":[{"Label":"a","To":80},{"Label":"b","To":80}]}],`
	twoTasks := func(first, second string) string {
		return `"Tasks":[{"Name":"a","Driver":"docker","Config":{` + first + `}},{"Name":"b","Driver":"docker","Config":{` + second + `}}]`
	}
	for given, want := range map[string]string{
		tasksWith("docker", `"privileged":true`, ""):                                                               `task "app": config: privileged:`,
		tasksWith("docker", `"privileged":"true"`, ""):                                                             "privileged:",
		tasksWith("docker", `"privileged":{"a":1}`, ""):                                                            "privileged",
		tasksWith("docker", `"network_mode":"my-net"`, ""):                                                         "config.network_mode: hosts have no named networks",
		tasksWith("podman", `"pid_mode":"host"`, ""):                                                               "pid_mode:",
		tasksWith("docker", `"network_mode":"host"`, ""):                                                           "config.network_mode:",
		tasksWith("docker", `"volumes":["/var/run/docker.sock:/s"]`, ""):                                           `config.volumes: a host's paths aren't for rent here (got "/var/run/docker.sock")`,
		tasksWith("docker", `"volumes":["/local/../etc:/s"]`, ""):                                                  "config.volumes:",
		tasksWith("docker", `"mount":[{"type":"bind","source":"/etc"}]`, ""):                                       "config.mount:",
		tasksWith("docker", `"port_map":[{"http":80}]`, ""):                                                        "config.port_map:",
		tasksWith("docker", "", `,"Vault":{}`):                                                                     "vault:",
		tasksWith("docker", "", `,"Resources":{"Networks":[null]}`):                                                "resources.network: must not be null",
		tasksWith("docker", "", `,"Services":[null],"Constraints":[null]`):                                         "service: must not be null",
		`"Networks":[null],` + tasksWith("docker", "", ""):                                                         "network: must not be null",
		`"Services":[{"Connect":{}}],` + tasksWith("docker", "", ""):                                               "connect:",
		`"Tasks":[null,{"Name":"a","Driver":"docker"}]`:                                                            "task: must not be null",
		`"Tasks":[{"Name":"a","Driver":"docker"},{"Name":"b","Driver":"raw_exec"}]`:                                `task "b": driver:`,
		twoPorts + twoTasks(`"ports":["a"]`, `"ports":["b"]`):                                                      `task "b": config.ports: task "a" listens on port 80 too`,
		twoTasks("", `"network_mode":"none"`):                                                                      `task "b": config.network_mode:`,
		twoPorts + tasksWith("docker", "", `,"Resources":{"Networks":[{"DynamicPorts":[{"Label":"a"}]}]}`):         `port "a": label:`,
		`"Networks":[{"DynamicPorts":[` + strings.Repeat("{},", portsMax) + `{}]}],` + tasksWith("docker", "", ""): "at most 1000 ports (got 1001)",
	} {
		_, err := Admit(jobWithGroup(t, given), DefaultPolicy())
		refusal, refused := errors.AsType[*Refusal](err)
		if !refused || !strings.Contains(refusal.Error(), want) {
			t.Errorf("%.200s: got %v, want a refusal with %q", given, err, want)
		}
	}
}

func TestHostResourcesStayWhereTheyAreAllowed(t *testing.T) {
	job := jobWithGroup(t, `"Networks":[{"ReservedPorts":[{"Label":"http","Value":80}]}],`+tasksWith("docker", `"volumes":["/srv:/srv"]`, ""))
	if _, err := Admit(job, Policy{AllowHostResources: true}); err != nil {
		t.Fatal(err)
	}
	if ports := job.TaskGroups[0].Networks[0].ReservedPorts; len(ports) != 1 {
		t.Errorf("got the static ports %v, want port 80", ports)
	}
}

// Release 0.7 refused these groups if they named Joule's driver, so they have no meaning to keep.
func TestGroupsForConsulOrWithStaticPortsGetABridge(t *testing.T) {
	const port = `"Networks":[{"Mode":"host","DynamicPorts":[{"Label":"http"}]}],`
	for _, group := range []string{
		port + `"Services":[{"Name":"web","Provider":"consul","PortLabel":"http"}],`,
		port + `"Services":[{"Name":"web","Provider":"nomad","PortLabel":"http","Checks":[{"Type":"http","TLSSkipVerify":true}]}],`,
		`"Networks":[{"ReservedPorts":[{"Label":"http","Value":80}]}],`,
	} {
		job := jobWithGroup(t, group+tasksWith("joule", `"args":["${NOMAD_ADDR_http}"]`, ""))
		_, err := Convert(job, DefaultPolicy())
		if got := job.TaskGroups[0].Networks[0].Mode; got != "bridge" || err != nil {
			t.Errorf("%s: got the mode %q, and %v", group, got, err)
		}
	}
}

func TestJouleJobsKeepTheirMeaning(t *testing.T) {
	const mapped = `"Networks":[{"DynamicPorts":[{"Label":"http","To":80}]}],`
	const twoTasks = `"Tasks":[{"Name":"a","Driver":"joule","Config":{"ports":["http"]}},{"Name":"b","Driver":"joule","Config":{"ports":["http"]}}]`
	for name, c := range map[string]struct {
		group  string
		policy Policy
	}{
		"only a loopback":             {tasksWith("joule", "", ""), DefaultPolicy()},
		"a port on a shared host":     {`"Networks":[{"DynamicPorts":[{"Label":"http"}]}],` + tasksWith("joule", "", ""), DefaultPolicy()},
		"the host's network by name":  {`"Networks":[{"Mode":"host","DynamicPorts":[{"Label":"http"}]}],` + tasksWith("joule", `"ports":["http"]`, ""), DefaultPolicy()},
		"it binds the host's address": {mapped + tasksWith("joule", `"args":["${NOMAD_ADDR_http}"]`, ""), DefaultPolicy()},
		"the host's port in env":      {mapped + tasksWith("joule", "", `,"Env":{"PORT":"${NOMAD_HOST_PORT_http}"}`), DefaultPolicy()},
		"the host's IP in a template": {mapped + tasksWith("joule", "", `,"Templates":[{"EmbeddedTmpl":"{{env \"NOMAD_IP_http\"}}"}]`), DefaultPolicy()},
		"it asks for a shared host":   {mapped + `"Constraints":[{"LTarget":"` + hostNetworkAttribute + `","Operand":"=","RTarget":"true"}],` + tasksWith("joule", "", ""), DefaultPolicy()},
		"variables in Docker's keys":  {tasksWith("joule", `"privileged":"${NOMAD_META_p}","ipc_mode":"${NOMAD_META_i}"`, ""), DefaultPolicy()},
		"a host that is for rent":     {mapped + tasksWith("joule", "", ""), Policy{AllowHostResources: true}},
		"a supplier's allowed path":   {tasksWith("joule", `"volumes":["/srv/media:/media"]`, ""), DefaultPolicy()},
		"two tasks name one port": {`"Networks":[{"Mode":"bridge","DynamicPorts":[{"Label":"http","To":80}]}],
			"Constraints":[{"LTarget":"` + bridgePlugin + `","Operand":"is_set"}],` + twoTasks, DefaultPolicy()},
	} {
		job := jobWithGroup(t, c.group)
		_, err := Convert(job, c.policy)
		if diff := cmp.Diff(jobWithGroup(t, c.group), job); diff != "" || err != nil {
			t.Errorf("%s: got %v, and (-want +got):\n%s", name, err, diff)
		}
	}
}
