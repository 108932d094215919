package admission

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
)

// The decisions about the fields of Nomad's job specification that have no entry in startRules, by Go type.
var (
	// Check refuses these, or Admit removes them, with all that they contain.
	unsupportedFields = map[string]string{
		"Job":             "Multiregion",
		"TaskGroup":       "Consul",
		"Task":            "Vault Consul CSIPluginConfig Kind Secrets",
		"Service":         "Connect",
		"NetworkResource": "CNI",
	}
	// Convert, Check or the front look at these.
	checkedFields = map[string]string{
		"Job":                   "Region Namespace ID Type Priority Datacenters NodePool Constraints Affinities TaskGroups Meta ParentID Dispatched Payload",
		"TaskGroup":             "Count Constraints Affinities Tasks Volumes Networks Meta Services ShutdownDelay",
		"Task":                  "Name Driver Lifecycle Constraints Affinities Services Resources Meta Artifacts Templates ShutdownDelay Identity Identities",
		"Constraint":            "LTarget",
		"Affinity":              "LTarget",
		"Service":               "Address Checks OnUpdate Provider",
		"ServiceCheck":          "Type PortLabel Expose TLSServerName TLSSkipVerify Header SuccessBeforePassing FailuresBeforeCritical FailuresBeforeWarning OnUpdate",
		"CheckRestart":          "IgnoreWarnings",
		"WorkloadIdentity":      "Name File Filepath",
		"Resources":             "CPU Cores MemoryMB Networks Devices",
		"NetworkResource":       "ReservedPorts DynamicPorts",
		"Port":                  "Label Value To",
		"RequestedDevice":       "Name Count",
		"TaskArtifact":          "GetterSource GetterOptions RelativeDest",
		"Template":              "EmbeddedTmpl LeftDelim RightDelim",
		"DispatchPayloadConfig": "File",
		"VolumeRequest":         "Type",
		"EphemeralDisk":         "Migrate",
		"UpdateStrategy":        "Canary",
	}
	// Nomad's servers validate or place by these, so `nomad job plan` reports what can't work. Or they have no effect on a start.
	passedFields = map[string]string{
		"Job": "Name AllAtOnce Update Spreads Periodic ParameterizedJob Reschedule Migrate UI Stop DispatchIdempotencyToken ConsulNamespace " +
			"VaultNamespace NomadTokenID Status StatusDescription Stable Version SubmitTime CreateIndex ModifyIndex JobModifyIndex VersionTag",
		"TaskGroup": "Name Spreads RestartPolicy Disconnect ReschedulePolicy EphemeralDisk Update Migrate StopAfterClientDisconnect MaxClientDisconnect " +
			"Scaling PreventRescheduleOnLost",
		"Task":                   "User Env RestartPolicy KillTimeout LogConfig DispatchPayload VolumeMounts Leader ScalingPolicies Actions Schedule",
		"Constraint":             "RTarget Operand",
		"Affinity":               "RTarget Operand Weight",
		"TaskLifecycle":          "Hook Sidecar",
		"Service":                "Name Tags CanaryTags EnableTagOverride CheckRestart Meta CanaryMeta TaggedAddresses TaskName Weights Cluster Kind",
		"ServiceCheck":           "Name TaskName Command Args Path Protocol Advertise Interval Timeout InitialStatus Notes Method CheckRestart GRPCService GRPCUseTLS Body",
		"CheckRestart":           "Limit Grace",
		"WorkloadIdentity":       "Audience ChangeMode ChangeSignal Env ServiceName TTL",
		"ServiceWeights":         "Passing Warning",
		"Resources":              "MemoryMaxMB DiskMB NUMA SecretsMB IOPS",
		"NetworkResource":        "Device CIDR IP DNS MBits",
		"DNSConfig":              "Servers Searches Options",
		"Port":                   "IgnoreCollision",
		"RequestedDevice":        "Constraints Affinities",
		"NUMAResource":           "Affinity Devices",
		"RestartPolicy":          "Interval Attempts Delay Mode RenderTemplates",
		"LogConfig":              "MaxFiles MaxFileSizeMB Enabled Disabled",
		"TaskArtifact":           "GetterHeaders GetterMode",
		"Template":               "ChangeMode ChangeScript ChangeSignal Once Splay Perms Uid Gid VaultGrace Wait ErrMissingKey",
		"ChangeScript":           "Command Args Timeout FailOnError",
		"WaitConfig":             "Min Max",
		"VolumeMount":            "Volume Destination ReadOnly SELinuxLabel",
		"ScalingPolicy":          "Min Max Policy Enabled Type ID Namespace Target CreateIndex ModifyIndex",
		"Action":                 "Name Command Args",
		"TaskSchedule":           "Cron",
		"TaskScheduleCron":       "Start End Timezone",
		"Spread":                 "Attribute Weight SpreadTarget",
		"SpreadTarget":           "Value Percent",
		"VolumeRequest":          "Name Source ReadOnly Sticky AccessMode AttachmentMode MountOptions PerAlloc ExtraKeysHCL",
		"CSIMountOptions":        "FSType MountFlags ExtraKeysHCL",
		"DisconnectStrategy":     "LostAfter StopOnClientAfter Replace Reconcile",
		"ReschedulePolicy":       "Attempts Interval Delay DelayFunction MaxDelay Unlimited",
		"EphemeralDisk":          "Sticky SizeMB",
		"UpdateStrategy":         "Stagger MaxParallel HealthCheck MinHealthyTime HealthyDeadline ProgressDeadline AutoRevert AutoPromote",
		"MigrateStrategy":        "MaxParallel HealthCheck MinHealthyTime HealthyDeadline",
		"PeriodicConfig":         "Enabled Spec Specs SpecType ProhibitOverlap TimeZone",
		"ParameterizedJobConfig": "Payload MetaRequired MetaOptional",
		"JobUIConfig":            "Description Links",
		"JobUILink":              "Label URL",
		"JobVersionTag":          "Name Description TaggedTime",
	}
)

func fieldsOf(tables ...map[string]string) (names []string) {
	for _, table := range tables {
		for kind, fields := range table {
			for field := range strings.FieldsSeq(fields) {
				names = append(names, kind+"."+field)
			}
		}
	}
	return names
}

// A newer client library of Nomad's may bring fields with which a job fails on every host.
func TestEveryFieldHasADecision(t *testing.T) {
	decisions := map[string]int{}
	for _, name := range slices.AppendSeq(fieldsOf(unsupportedFields, checkedFields, passedFields), maps.Keys(startRules)) {
		decisions[name]++
	}
	seen := map[reflect.Type]bool{}
	var walk func(reflect.Type)
	walk = func(kind reflect.Type) {
		for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, kind.Kind()) {
			kind = kind.Elem()
		}
		if kind.Kind() != reflect.Struct || seen[kind] {
			return
		}
		seen[kind] = true
		for _, field := range reflect.VisibleFields(kind) {
			name := kind.Name() + "." + field.Name
			if decisions[name] != 1 {
				t.Errorf("%s has %d decisions, want one", name, decisions[name])
			}
			delete(decisions, name)
			if !slices.Contains(fieldsOf(unsupportedFields), name) {
				walk(field.Type)
			}
		}
	}
	walk(reflect.TypeFor[api.Job]())
	if len(decisions) > 0 {
		t.Errorf("these are no fields: %v", decisions)
	}
}

func TestAJobThatPassesCanStart(t *testing.T) {
	const bridge = `"Networks":[{"Mode":"bridge"}],`
	const port = `"Networks":[{"DynamicPorts":[{"Label":"http"}]}],`
	task := func(config, more string) string { return tasksWith("joule", `"image":"a"`+config, more) }
	args := func(text string) string { return `,"args":["-c",` + fmt.Sprintf("%q", text) + `]` }
	// Each case has a part of the refusal, of the warnings or of the resulting job. "" wants no word of Joule's.
	for given, want := range map[string]string{
		task("", ""):                       "",
		tasksWith("joule", "", ""):         `refused: group "web": task "app": config: image: is missing`,
		task(`,"comand":"x"`, ""):          "refused: " + `group "web": task "app": config: comand: the driver has no such key`,
		task(`,"args":"x"`, ""):            `config: args: must be a list(string) (got "x")`,
		task(`,"command":["x"]`, ""):       "config: command: must be one string",
		task(`,"init":"yes"`, ""):          `config: init: must be a bool (got "yes")`,
		task(`,"secrets":["KEY=a b"]`, ""): "config: secrets[0]: KEY= must be followed by a secret's name",
		task(`,"auth_secret":"a:b"`, ""):   "config: auth_secret: want 1 to 100",
		task(`,"budget":"-3"`, ""):         `refused: group "web": task "app": config: budget`,
		task(`,"ports":["db"]`, ""):        `config: ports[0]: no port of that name in the group's network block (got "db")`,
		task(`,"runtime":"nvidia"`, ""):    `config: runtime: "nvidia" gives no GPU`,
		task(`,"runtime":"nvidia"`, `,"Resources":{"Devices":[{"Name":"gpu"}],"MemoryMB":4096}`): "",
		task(`,"memory_hard_limit":512`, ""):                                                     "config: memory_hard_limit: must be at most the task's memory of 300",
		task(`,"memory_hard_limit":512`, `,"Resources":{"MemoryMaxMB":512}`):                     "",
		task(`,"sysctl":[{"vm.max_map_count":"1"}]`, ""):                                         `config: sysctl: isn't a task's own, or could open the host's networks: leave it out (got "vm.max_map_count")`,
		task(`,"sysctl":[{"net.core.somaxconn":1024}]`, ""):                                      "",

		task(args("echo ${HOME}"), ""):                                            `config: args: the Nomad client would fail to evaluate "${HOME}"`,
		task(args("echo ${A:-b}"), `,"Env":{"A":"a"}`):                            `evaluate "${A:-b}"`,
		task(args("curl -w %{http_code}"), ""):                                    `evaluate "%{http_code}"`,
		task(args("echo ${A}"), `,"Env":{"A":"a"}`):                               "",
		task(args("echo ${A}"), `,"Templates":[{"Envvars":true}]`):                "",
		task(args(`$${A} $A %%{a} ${"$"}{A} ${NOMAD_A} ${node.a} ${meta.a}`), ""): "",
		task(args("%{ for a in [1] }${a}%{endfor}"), ""):                          "",

		task("", `,"KillSignal":"signull"`):                                                                                           `task "app": kill_signal: ends no program`,
		task("", `,"VolumeMounts":[{"PropagationMode":"bidirectional"}]`):                                                             "volume_mount: propagation_mode: must be",
		task("", `,"Templates":[{"SourcePath":"conf/a.tpl"}]`):                                                                        `template: source: no host has this file (got "conf/a.tpl"): write data = file("a.tpl")`,
		task("", `,"Templates":[{"SourcePath":"../alloc/a.tpl"}]`):                                                                    "",
		task("", `,"User":"1000","Artifacts":[{"GetterSource":"http://a/","Chown":true}]`):                                            `"Chown":false`,
		task("", `,"Artifacts":[{"GetterSource":"http://a/","GetterInsecure":true}]`):                                                 "artifact: insecure: hosts verify",
		bridge + `"Services":[{"Name":"s","Provider":"nomad","PortLabel":"db"}],` + task("", ""):                                      `service "s": port: must name a port`,
		`"Services":[{"Name":"s","Provider":"nomad","AddressMode":"alloc"}],` + task("", ""):                                          `service "s": address_mode: the group has no address`,
		`"Services":[{"Name":"s","Provider":"nomad","Identity":{}}],` + task("", ""):                                                  `service "s": identity: is ignored`,
		port + `"Services":[{"Provider":"nomad","PortLabel":"http","Checks":[{"Type":"tcp","AddressMode":"alloc"}]}],` + task("", ""): "address_mode: the group has no address",

		`"Networks":[{"Mode":"bridge","Hostname":"db-${NOPE}"}],` + task("", ""):                `hostname: the Nomad client would fail to evaluate "${NOPE}"`,
		`"Networks":[{"Mode":"bridge","Hostname":"db-${NOMAD_ALLOC_INDEX}"}],` + task("", ""):   `"hostname":"db-${NOMAD_ALLOC_INDEX}"`,
		`"Networks":[{"Mode":"bridge","Hostname":"db"}],` + task("", ""):                        `"hostname":"db"`,
		`"Networks":[{"Mode":"bridge","DynamicPorts":[{"HostNetwork":"lan"}]}],` + task("", ""): `host_network: the job waits`,
		`"Networks":[{"Mode":"none"}],` + task("", ""):                                          `"network_mode":"none"`,
		`"Networks":[{"Mode":"none","DynamicPorts":[{}]}],` + task("", ""):                      `"RTarget":"\u003c 1.11.0"`,
		bridge + task(`,"network_mode":"none"`, ""):                                             `config: network_mode: must be left out in a group with a network of its own (got "none")`,
		port + task("", ""): "${attr.driver.joule.host_network}",
		port + task(`,"pool":[{"active":1}],"service":[{"port":80}]`, ""): "config: service: users reach a task in a network of its own",
	} {
		job := jobWithGroup(t, given)
		if _, err := Admit(job, DefaultPolicy()); err != nil {
			t.Errorf("%s: %v", given, err)
			continue
		}
		warnings, err := MakeStartable(job)
		said := strings.Join(warnings, "\n")
		if err != nil {
			said = "refused: " + err.Error()
		}
		stored, _ := json.Marshal(job)
		if (said == "") != (want == "") || !strings.Contains(said+string(stored), want) {
			t.Errorf("%s: got %q, want %q", given, said, want)
		}
	}
}
