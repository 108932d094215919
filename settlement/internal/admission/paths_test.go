package admission

import (
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
)

func admitTask(edit func(*api.Task)) (*api.Job, error) {
	job := plainJob(func(_ *api.Job, group *api.TaskGroup, t *api.Task) {
		group.Networks = nil // a bridge has a constraint of its own
		edit(t)
	})
	_, err := Admit(job, DefaultPolicy())
	return job, err
}

func TestTaskNamesStayInTheirDirectory(t *testing.T) {
	for _, name := range []string{"..", ".", "alloc", "ALLOC", "", "../a", "a/b", `a\b`, "a\x00", "a\nb", strings.Repeat("a", 201)} {
		if _, err := admitTask(func(task *api.Task) { task.Name = name }); err == nil || !strings.Contains(err.Error(), ": name: must") {
			t.Errorf("%q: got %v", name, err)
		}
	}
	for _, name := range []string{"web", "...", "..a", "allocator", "my task", "größe", "logs"} {
		if _, err := admitTask(func(task *api.Task) { task.Name = name }); err != nil {
			t.Errorf("%q: %v", name, err)
		}
	}
}

// pathFields sets each field that holds a path from the task's directory.
var pathFields = map[string]func(*api.Task, string){
	"destination": func(t *api.Task, path string) { t.Templates = []*api.Template{{DestPath: &path}} },
	"source": func(t *api.Task, path string) {
		t.Templates = []*api.Template{{SourcePath: &path, DestPath: new("local/a")}}
	},
	"artifact.destination": func(t *api.Task, path string) {
		t.Artifacts = []*api.TaskArtifact{{GetterSource: new("https://example.com/a"), RelativeDest: &path}}
	},
	"dispatch_payload.file": func(t *api.Task, path string) { t.DispatchPayload = &api.DispatchPayloadConfig{File: "../" + path} },
	"identity.filepath":     func(t *api.Task, path string) { t.Identity = &api.WorkloadIdentity{File: true, Filepath: path} },
}

func TestPathsStayInTheTasksDirectories(t *testing.T) {
	for field, set := range pathFields {
		for _, path := range []string{"..", "../other/secrets/a", "local/../../a", "../alloc/../other", "../allocator/a", "../../alloc-id/a",
			"${NOMAD_ALLOC_DIR}/../other", "${NOMAD_TASK_DIR}/../../other", "a\x00"} {
			if _, err := admitTask(func(task *api.Task) { set(task, path) }); err == nil || !strings.Contains(err.Error(), field+": must stay in") {
				t.Errorf("%s = %q: got %v", field, path, err)
			}
		}
		for _, path := range []string{"local/a", "secrets/a", "a", "../alloc/data/a", "local/../secrets/a", "local/..a", "${NOMAD_SECRETS_DIR}/a", "local/${NOMAD_META_a}"} {
			job, err := admitTask(func(task *api.Task) { set(task, path) })
			if err != nil || !requires(job.TaskGroups[0], guardedClient) {
				t.Errorf("%s = %q: got %v, want a job for guarded hosts", field, path, err)
			}
		}
	}
}

func TestOtherNamesThatBecomePaths(t *testing.T) {
	download := func(source string, options map[string]string) func(*api.Task) {
		return func(task *api.Task) { artifact(source, options)(nil, nil, task) }
	}
	for i, edit := range []func(*api.Task){
		func(task *api.Task) { pathFields["source"](task, "/etc/passwd") },
		func(task *api.Task) { task.Identities = []*api.WorkloadIdentity{{Name: "../a"}} },
		download("https://example.com/a?filename=../../b", nil),
		download("https://example.com/a", map[string]string{"filename": "../b"}),
		download("https://example.com/a.tgz//../b", nil),
	} {
		if _, err := admitTask(edit); err == nil || !strings.Contains(err.Error(), "(got ") {
			t.Errorf("case %d: got %v", i, err)
		}
	}
	job, err := admitTask(func(*api.Task) {})
	if err != nil || len(job.TaskGroups[0].Constraints) > 0 {
		t.Errorf("a job without such paths: got %v, want it to run on any host", err)
	}
}
