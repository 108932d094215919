package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// A host volume is in the task where the job wants it, and read-only where the
// job says so; one of an image's user namespace is written as the host's user.
func TestVolumes(t *testing.T) {
	f := plainCluster.share(t)
	if err := os.WriteFile(filepath.Join(f.volume, "given"), []byte("from the host\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	mount := func(readOnly bool) func(*api.Job) {
		return func(j *api.Job) {
			j.TaskGroups[0].Volumes = map[string]*api.VolumeRequest{"v": {Type: "host", Source: "shelf", ReadOnly: readOnly}}
			j.TaskGroups[0].Tasks[0].VolumeMounts = []*api.VolumeMount{{Volume: pointer("v"), Destination: pointer("/data"), ReadOnly: pointer(readOnly)}}
		}
	}
	ended := func(alloc, want string) {
		t.Helper()
		f.closed(t, alloc)
		f.says(t, alloc, "alloc/out", want)
	}
	script := []string{"-c", `{ cat /data/given; echo "$0" > /data/taken && echo written || echo refused; } > /alloc/out 2>&1`, "by the task"}
	_, alloc := f.submit(t, task{command: "/bin/bash", args: script, mutate: func(j *api.Job) {
		mount(false)(j)
		j.TaskGroups[0].Tasks[0].User = "root"
	}})
	ended(alloc, "from the host\nwritten\n")
	taken := filepath.Join(f.volume, "taken")
	if b, err := os.ReadFile(taken); err != nil || string(b) != "by the task\n" {
		t.Errorf("on the host: got %q, %v", b, err)
	}
	_, alloc = f.submit(t, task{command: "/bin/bash", args: script, mutate: mount(true)})
	ended(alloc, "Read-only file system\nrefused\n")

	if err := os.Remove(taken); err != nil {
		t.Fatal(err)
	}
	_, alloc = f.submit(t, task{args: []string{"copy", "/data/given", "/data/taken"}, config: map[string]any{"image": f.pushImage(t, "app:volume")}, mutate: mount(false)})
	f.closed(t, alloc)
	info, err := os.Stat(taken)
	if err != nil || owner(info) != 0 {
		t.Errorf("the image's task wrote %v, %v, want a file of root", info, err)
	}
}

func owner(info os.FileInfo) uint32 { return info.Sys().(*syscall.Stat_t).Uid }

// What Nomad puts into a task's directory: artifacts, templates, its
// environment; and the changes of a template reach the task as the job says.
func TestArtifactsTemplatesAndEnvironment(t *testing.T) {
	f := plainCluster.share(t)
	const script = `trap 'cat /local/template > /alloc/changed' USR1
		{ cat /local/given/model.bin; cat /local/template; stat -c %a /secrets/key; cat /secrets/key; echo "$GREETING $FROM_TEMPLATE $NOMAD_META_color"
		pwd; id -u; id -g; echo $NOMAD_ALLOC_DIR $NOMAD_TASK_DIR $NOMAD_SECRETS_DIR; echo path $PATH; } > /alloc/out 2>&1
		while :; do sleep 0.05; done`
	write := func(v string) {
		t.Helper()
		if _, _, err := f.cluster.NomadAPI.Variables().Create(&api.Variable{Namespace: "acme", Path: "nomad/jobs", Items: api.VariableItems{"word": v}},
			&api.WriteOptions{Namespace: "acme"}); err != nil {
			t.Fatal(err)
		}
	}
	write("first")
	job, alloc := f.submit(t, task{kind: "service", command: "/bin/bash", args: []string{"-c", script}, config: map[string]any{"work_dir": "/alloc"},
		mutate: func(j *api.Job) {
			m := j.TaskGroups[0].Tasks[0]
			m.User = "1234:4321"
			m.Env = map[string]string{"GREETING": "hello ${NOMAD_TASK_NAME}"}
			m.Meta = map[string]string{"color": "green"}
			m.Artifacts = []*api.TaskArtifact{{GetterSource: pointer(f.files.URL + "/model.bin"), RelativeDest: pointer("local/given")}}
			m.Templates = []*api.Template{
				{EmbeddedTmpl: pointer(`{{ with nomadVar "nomad/jobs" }}word {{ .word }}{{ end }}` + "\n"), DestPath: pointer("local/template"),
					ChangeMode: pointer("signal"), ChangeSignal: pointer("SIGUSR1")},
				{EmbeddedTmpl: pointer("secret\n"), DestPath: pointer("secrets/key"), Perms: pointer("444")},
				{EmbeddedTmpl: pointer("FROM_TEMPLATE=too\n"), DestPath: pointer("local/env"), Envvars: pointer(true)},
			}
		}})
	f.running(t, alloc)
	f.says(t, alloc, "alloc/out", "artifact /model.bin\nword first\n444\nsecret\nhello main too green\n/alloc\n1234\n4321\n/alloc /local /secrets\npath /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin\n")
	write("second")
	f.says(t, alloc, "alloc/changed", "word second\n")
	f.nomad(t, "job", "stop", "-detach", job)
	f.exact(t, f.closed(t, alloc), "bash")
}

// Nomad's agent writes, turns over and reads a task's logs as root: the task can put
// nothing in their place.
func TestLogsAreOutOfReach(t *testing.T) {
	f := plainCluster.share(t)
	const script = `for c in "ln -s /etc/passwd /alloc/logs/main.stdout.1" "rm /alloc/logs/.main.stdout.fifo" "mv /alloc/logs /alloc/gone"; do
		$c 2>/dev/null && echo "did $c"; done > /alloc/out; ls /alloc/logs | grep -c main.stdout >> /alloc/out`
	_, alloc := f.submit(t, task{command: "/bin/bash", args: []string{"-c", script}, mutate: func(j *api.Job) { j.TaskGroups[0].Tasks[0].User = "root" }})
	f.closed(t, alloc)
	f.says(t, alloc, "alloc/out", "1\n")
}

// The signal of a stop is the job's, and the task has all of its kill timeout,
// and no more than that: it is billed from its start to the kill.
func TestKillSignalAndTimeout(t *testing.T) {
	f := plainCluster.lock(t) // alone, so that the task notes the time just before its signal
	for _, tc := range []struct {
		name    string
		signal  string
		timeout time.Duration
		onStop  string // what the task does
		want    string // of its events
		min     time.Duration
	}{
		{"obeyed", "SIGHUP", 25 * time.Second, "exit 7", "Exit Code: 7", 0},
		{"ignored", "SIGUSR2", 1500 * time.Millisecond, ":", "Exit Code: 137", 1500 * time.Millisecond},
	} {
		t.Run(tc.name, func(t *testing.T) {
			// A trap can run any time after its signal. So it reports the last time at which the signal had certainly not come:
			// bash runs a pending trap between the two assignments.
			script := fmt.Sprintf(`trap 'echo $before > /alloc/asked; %s' %s; trap '' TERM
				tick() { now=$EPOCHREALTIME; before=$now; }
				tick; echo ready > /alloc/ready; while :; do tick; sleep 0.02; done`, tc.onStop, tc.signal)
			job, alloc := f.submit(t, task{kind: "service", command: "/bin/bash", args: []string{"-c", script}, mutate: func(j *api.Job) {
				m := j.TaskGroups[0].Tasks[0]
				m.KillSignal, m.KillTimeout = tc.signal, &tc.timeout
			}})
			f.says(t, alloc, "alloc/ready", "ready")
			f.running(t, alloc)
			f.nomad(t, "job", "stop", "-detach", job)
			lease := f.closed(t, alloc)
			f.exact(t, lease, "bash")
			var began time.Time
			eventually(t, 10*time.Second, tc.want, func() error {
				a, _, err := f.cluster.NomadAPI.Allocations().Info(alloc, nil)
				if err != nil {
					return err
				}
				if events := taskEvents(a); !strings.Contains(events, tc.want) {
					return errors.New(events)
				}
				began = a.TaskStates["main"].StartedAt
				return nil
			})
			var seconds, micros int64
			if _, err := fmt.Sscanf(f.says(t, alloc, "alloc/asked", "\n"), "%d.%d", &seconds, &micros); err != nil {
				t.Fatal(err)
			}
			run, err := f.seen(container(lease), "bash")
			if err != nil {
				t.Fatal(err)
			}
			if left := began.Add(run.Wall()).Sub(time.Unix(seconds, micros*1000)); left < tc.min {
				t.Errorf("killed %v after the signal, want no less than %v", left, tc.min)
			}
		})
	}
}

// A job without logs, on a core of its own, on a host that is cheap enough.
func TestCoresPriceAndNoLogs(t *testing.T) {
	f := plainCluster.take(t)
	// Clients with one parent cgroup remove each other's cgroups for reserved cores, which only sometimes stops a task.
	parents := map[string]bool{}
	nodes, _, err := f.cluster.NomadAPI.Nodes().List(nil)
	succeed(t, err)
	for _, listed := range nodes {
		node, _, err := f.cluster.NomadAPI.Nodes().Info(listed.ID, nil)
		succeed(t, err)
		parents[node.CgroupParent] = true
	}
	if len(parents) != len(nodes) && !f.nomadFrom(t, 7) { // later versions have no such setting
		t.Errorf("%d clients have the parent cgroups %v", len(nodes), parents)
	}
	job, alloc := f.submit(t, task{kind: "service", command: "/bin/sh", args: []string{"-c", "grep Cpus_allowed_list /proc/self/status > /alloc/cores; exec sleep 60"},
		mutate: func(j *api.Job) {
			j.Constraints = append(j.Constraints, api.NewConstraint("${attr.driver.joule.price.base}", "<=", "0.50"))
			m := j.TaskGroups[0].Tasks[0]
			m.Resources = &api.Resources{Cores: pointer(1), MemoryMB: pointer(64)}
			m.LogConfig.Disabled = pointer(true)
		}})
	f.running(t, alloc)
	if said := f.says(t, alloc, "alloc/cores", "Cpus_allowed_list:"); !regexp.MustCompile(`^Cpus_allowed_list:\s*\d+\n$`).MatchString(said) {
		t.Errorf("got %q, want one core", said)
	}
	f.nomad(t, "job", "stop", "-detach", job)
	f.closed(t, alloc)
}
