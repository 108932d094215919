package nomadguard

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/joulecloud/joule/internal/testkit"
)

// storedJob has one allocation with one task, all of the same name.
type storedJob struct {
	name, state string
	template    template
}

func writeState(t *testing.T, d dirs, jobs []storedJob) {
	state := testkit.Must(openState(d.state))
	defer state.close()
	testkit.NoError(t, state.db.Update(func(tx *bbolt.Tx) error {
		for i, job := range jobs {
			a := allocation{ID: job.name, JobID: job.name, TaskGroup: "g", CreateTime: int64(i)}
			a.Job.TaskGroups = []group{{Name: "g", Tasks: []task{{Name: job.name, Templates: []template{job.template}}}}}
			b := testkit.Must(testkit.Must(tx.CreateBucketIfNotExists(allocationsBucket)).CreateBucket([]byte(job.name)))
			testkit.NoError(t, edit(b, allocKey, func(fields map[string]any) { fields["Alloc"] = a }),
				edit(testkit.Must(b.CreateBucket(taskBucket(job.name))), taskStateKey, func(fields map[string]any) { fields["State"] = job.state }))
		}
		return nil
	}))
}

func liveJobs(t *testing.T, d dirs) (names []string) {
	t.Helper()
	state := testkit.Must(openState(d.state))
	defer state.close()
	for _, a := range testkit.Must(state.liveAllocations()) {
		names = append(names, a.JobID)
	}
	return names
}

func TestBlame(t *testing.T) {
	plain := template{EmbeddedTmpl: `{{ with nomadVar "a" }}{{ .b }}{{ end }}`, DestPath: "local/a"}
	loop := template{EmbeddedTmpl: `{{ range nomadService "a" }}{{ .Port }}{{ end }}`, DestPath: "local/a"}
	bomb := template{EmbeddedTmpl: `{{ sprig_repeat (env "N" | sprig_atoi) "a" }}`, DestPath: "local/a"}
	source := template{SourcePath: "local/in", DestPath: "local/a"}
	const late, soon = time.Hour, 5 * time.Second
	for name, c := range map[string]struct {
		uptime time.Duration
		jobs   []storedJob // the one named "guilty" or "huge" must fail, and no other
	}{
		"a job that hasn't started":          {late, []storedJob{{"guilty", "pending", source}, {"a", "running", source}, {"b", "pending", loop}, {"c", "pending", plain}}},
		"it comes before running ones":       {soon, []storedJob{{"guilty", "pending", bomb}, {"a", "running", source}}},
		"running work, at the first failure": {late, []storedJob{{"a", "running", bomb}, {"b", "running", source}}},
		"running work, after a restart":      {soon, []storedJob{{"guilty", "running", bomb}, {"a", "running", loop}, {"b", "running", plain}}},
		"a huge file":                        {late, []storedJob{{"huge", "running", plain}, {"a", "pending", source}}},
		"harmless jobs":                      {soon, []storedJob{{"a", "running", plain}, {"b", "pending", plain}}},
		"a job that has ended":               {soon, []storedJob{{"guilty", "pending", loop}, {"ended", "dead", source}}},
	} {
		d := dirs{alloc: t.TempDir(), state: t.TempDir()}
		file := filepath.Join(d.alloc, "huge/huge/local/a")
		testkit.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, nil, 0o644), os.Truncate(file, 1<<30))
		writeState(t, d, c.jobs)
		want := slices.DeleteFunc(liveJobs(t, d), func(job string) bool { return job == "guilty" || job == "huge" })

		testkit.NoError(t, blame(d, "crashed", c.uptime, slog.New(slog.DiscardHandler)))

		if got := liveJobs(t, d); !slices.Equal(got, want) {
			t.Errorf("%s: %q are left, want %q", name, got, want)
		}
	}
}
