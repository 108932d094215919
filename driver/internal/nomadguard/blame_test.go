package nomadguard

import (
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/testkit"
)

// storedJob has one allocation with one task, all of the same name.
type storedJob struct {
	name, state string
	template    template
}

func writeState(t *testing.T, d dirs, jobs []storedJob) {
	testkit.WriteFile(t, filepath.Join(d.state, "state.db"), "")
	state := testkit.Must(openState(d.state))
	defer state.close()
	testkit.NoError(t, state.db.Update(func(tx *bbolt.Tx) error {
		for i, job := range jobs {
			a := allocation{ID: job.name, JobID: job.name, TaskGroup: "g", CreateTime: int64(i)}
			a.Job.TaskGroups = []group{{Name: "g", Tasks: []task{{Name: job.name, Templates: []template{job.template}}}}}
			b := testkit.Must(testkit.Must(tx.CreateBucketIfNotExists(allocationsBucket)).CreateBucket([]byte(job.name)))
			testkit.NoError(t, edit(b, allocKey, func(fields map[string]any) { fields["Alloc"] = a }),
				edit(testkit.Must(b.CreateBucket(taskBucket(job.name))), taskStateKey, func(fields map[string]any) {
					fields["State"] = job.state
					if job.name == "just stopped" {
						fields["FinishedAt"] = time.Now()
					}
				}))
		}
		return nil
	}))
}

func liveJobs(t *testing.T, d dirs) (names []string) {
	t.Helper()
	state := testkit.Must(openState(d.state))
	defer state.close()
	for _, a := range testkit.Must(state.allocations()) {
		if a.live {
			names = append(names, a.JobID)
		}
	}
	return names
}

func TestBlame(t *testing.T) {
	plain := template{EmbeddedTmpl: `{{ with nomadVar "a" }}{{ .b }}{{ end }}`, DestPath: "local/a"}
	loop := template{EmbeddedTmpl: `{{ range nomadService "a" }}{{ .Port }}{{ end }}`, DestPath: "local/a"}
	bomb := template{EmbeddedTmpl: `{{ sprig_repeat (env "N" | sprig_atoi) "a" }}`, DestPath: "local/a"}
	source := template{SourcePath: "local/in", DestPath: "local/a"}
	mustFail := []string{"guilty", "huge", "pipe", "open", "caller"}
	seen := &overload{cause: "crashed", endlessFiles: []string{"/data/open/open/local/moved"}, callers: []string{"/data/caller/caller/secrets/api.sock"}}
	const late, soon = time.Hour, 5 * time.Second
	for name, c := range map[string]struct {
		uptime time.Duration
		jobs   []storedJob // those in mustFail must fail, and no other
	}{
		"a job that hasn't started":          {late, []storedJob{{"guilty", "pending", source}, {"a", "running", source}, {"b", "pending", loop}, {"c", "pending", plain}}},
		"it comes before running ones":       {soon, []storedJob{{"guilty", "pending", bomb}, {"a", "running", source}}},
		"running work, at the first failure": {late, []storedJob{{"a", "running", bomb}, {"b", "running", source}}},
		"running work, after a restart":      {soon, []storedJob{{"guilty", "running", bomb}, {"a", "running", loop}, {"b", "running", plain}}},
		"a huge file":                        {late, []storedJob{{"huge", "running", plain}, {"a", "pending", source}}},
		"a named pipe":                       {late, []storedJob{{"pipe", "running", plain}, {"a", "pending", source}}},
		"a file that was huge and open":      {soon, []storedJob{{"open", "running", plain}, {"a", "running", source}}},
		"a caller of the client's socket":    {soon, []storedJob{{"caller", "running", plain}, {"a", "running", source}}},
		"a template that outlives its job":   {late, []storedJob{{"a", "pending", source}, {"just stopped", "dead", source}}},
		"harmless jobs":                      {soon, []storedJob{{"a", "running", plain}, {"b", "pending", loop}}},
		"a job that has ended":               {soon, []storedJob{{"guilty", "pending", bomb}, {"ended", "dead", source}}},
	} {
		d := dirs{alloc: t.TempDir(), state: t.TempDir()}
		file := filepath.Join(d.alloc, "huge/huge/local/a")
		testkit.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, nil, 0o644), os.Truncate(file, 1<<30))
		pipe := filepath.Join(d.alloc, "pipe/pipe/local/a")
		testkit.NoError(t, os.MkdirAll(filepath.Dir(pipe), 0o755), unix.Mkfifo(pipe, 0o644))
		writeState(t, d, c.jobs)
		want := slices.DeleteFunc(liveJobs(t, d), func(job string) bool { return slices.Contains(mustFail, job) })

		testkit.NoError(t, blame(d, seen, time.Now().Add(-c.uptime), slog.New(slog.DiscardHandler)))

		if got := liveJobs(t, d); !slices.Equal(got, want) {
			t.Errorf("%s: %q are left, want %q", name, got, want)
		}
	}
}

// Joule's databases read a dozen settings from a variable, and must never be taken for the cause.
func TestADatabaseIsHarmless(t *testing.T) {
	setting := template{EmbeddedTmpl: "{{ with nomadVar (print `nomad/jobs/` (env `NOMAD_JOB_ID`)) }}{{ with index . `a` }}{{ . }}{{ end }}{{ end }}"}
	a := allocation{recordBytes: 200 << 10}
	a.Job.TaskGroups = []group{{Tasks: []task{{Templates: slices.Repeat([]template{setting}, 24)}}}}
	if got := choose(suspects([]allocation{a}, t.TempDir(), &overload{}), time.Second); got != nil {
		t.Errorf("it is blamed, with a cost of %g", got.cost)
	}
}

func TestRestoredAllocationsThatLeaveTheirDirectoriesFail(t *testing.T) {
	d := dirs{alloc: t.TempDir(), state: t.TempDir()}
	log := slog.New(slog.DiscardHandler)
	testkit.NoError(t, failLeavingPaths(d, log))
	writeState(t, d, []storedJob{
		{"..", "running", template{DestPath: "local/a"}},
		{"far", "running", template{SourcePath: "../other/secrets/a", DestPath: "local/a"}},
		{"good", "running", template{DestPath: "../alloc/a"}},
	})
	testkit.NoError(t, failLeavingPaths(d, log))
	if got := liveJobs(t, d); !slices.Equal(got, []string{"good"}) {
		t.Errorf("%q are left", got)
	}
}

func TestInspectFindsOpenFilesAndCallers(t *testing.T) {
	root := t.TempDir()
	for _, id := range []string{"big", "small", "caller", "idle"} {
		testkit.NoError(t, os.Mkdir(filepath.Join(root, id), 0o755))
	}
	big, small := testkit.Must(os.Create(root+"/big/a")), testkit.Must(os.Create(root+"/small/a"))
	t.Chdir(root) // a socket's path must be short
	called, idle := testkit.Must(net.Listen("unix", "./caller/api.sock")), testkit.Must(net.Listen("unix", "./idle/api.sock"))
	caller := testkit.Must(net.Dial("unix", "./caller/api.sock"))
	accepted := testkit.Must(called.Accept())
	testkit.NoError(t, big.Truncate(1<<30))

	got := inspect(testkit.Must(procfs.Self()), "")

	testkit.NoError(t, big.Close(), small.Close(), accepted.Close(), caller.Close(), called.Close(), idle.Close())
	if !hasPathOf(got.endlessFiles, "big") || hasPathOf(got.endlessFiles, "small") || !hasPathOf(got.callers, "caller") || hasPathOf(got.callers, "idle") {
		t.Errorf("got %+v", got)
	}
}
