package e2e

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
)

// serveLargeFile answers with 2 GiB, in 40 s.
func serveLargeFile(w http.ResponseWriter, _ *http.Request) {
	for range 2048 {
		if _, err := w.Write(make([]byte, 1<<20)); err != nil {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// These jobs come with a Nomad token, past admission. TestHostileJobs in tools/freshmachine has the others.
func TestBadJobsFailBeforeTheirTasksStart(t *testing.T) {
	besideOthers(t)
	hosts := devcluster.TwoHosts()[:1]
	hosts[0].IsolationExtra = "  disk_max = \"32MiB\"\n"
	files := httptest.NewServer(http.HandlerFunc(serveLargeFile))
	defer files.Close()
	f := ownCluster(t, devcluster.Config{Hosts: hosts, Reachable: []string{files.Listener.Addr().String()}})
	allocDir := filepath.Join(filepath.Dir(f.cluster.Hosts[0].DataDir()), "nomad", "alloc")
	submit := func(edit func(*api.Task)) string {
		spec := sleepFor(0)
		spec.direct = true
		spec.mutate = func(j *api.Job) { edit(j.TaskGroups[0].Tasks[0]) }
		_, alloc := f.submit(t, spec)
		return alloc
	}

	for _, name := range []string{"..", ".", "alloc"} {
		failsWith(t, f, submit(func(task *api.Task) { task.Name = name }))
	}
	if made, err := os.ReadDir(allocDir); err != nil || len(made) > 0 {
		t.Errorf("tasks with bad names have left %v on the host (%v)", made, err)
	}

	large := submit(func(task *api.Task) {
		task.Artifacts = []*api.TaskArtifact{{GetterSource: new(files.URL + "/large")}}
	})
	failsWith(t, f, large, "Failed Artifact Download", "killed")
	_, next := f.submit(t, sleepFor(0))
	f.closed(t, next)
}

// The packages' notices name each file in Nomad's program whose header has a licence that isn't open source.
func TestNoticesNameNomadsOtherLicences(t *testing.T) {
	root := packageNeeds(t)
	list := exec.CommandContext(t.Context(), "go", "list", "-tags=", "-deps", "-f",
		`{{if .Module}}{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}`, "github.com/hashicorp/nomad")
	list.Dir = filepath.Join(root, "tools", "nomad")
	files, err := list.Output()
	succeed(t, err)
	header := regexp.MustCompile(`SPDX-License-Identifier: (\S+)`)
	open := regexp.MustCompile(`^(MPL-2\.0|Apache-2\.0|BSD-[23]-Clause|MIT|ISC)$`)
	headers := 0
	for file := range strings.FieldsSeq(string(files)) {
		text, err := os.ReadFile(file)
		succeed(t, err)
		match := header.FindSubmatch(text[:min(len(text), 2000)])
		if match == nil {
			continue
		}
		headers++
		if open.Match(match[1]) {
			continue
		}
		name := filepath.Join(filepath.Base(filepath.Dir(file)), filepath.Base(file)) + " names " + string(match[1])
		for _, notice := range []string{"host", "server"} {
			text, err := os.ReadFile(filepath.Join(root, "tools", "nfpm", notice, "nomad.txt"))
			if err != nil || !strings.Contains(string(text), name) {
				t.Errorf("the %s's notice doesn't say that %s (%v)", notice, name, err)
			}
		}
	}
	if headers < 1000 {
		t.Errorf("only %d files have a header, so these aren't Nomad's", headers)
	}
}
