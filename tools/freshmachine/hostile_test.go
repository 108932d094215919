package freshmachine

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

// The marker stands for the supplier's files. Only root can read it.
const (
	markerDir  = "/root/marker"
	markerFile = markerDir + "/file"
	markerText = "the-suppliers-secret"
	makeMarker = "rm -rf " + markerDir + "; install -d -m 700 " + markerDir + "; echo " + markerText + " >" + markerFile + "; chmod 600 " + markerFile
	showMarker = "cd " + markerDir + "; stat -c '%n %a %u %g' . *; cat file"

	shellImage = "/var/lib/joule/test-image/shell.tar"
	allocDir   = "/var/lib/joule-nomad/alloc"

	currentNomad = "../../build/nomad-current/bin/nomad"
)

// TestHostileJobs runs jobs that try to reach or exhaust their host, on machines as `joule join` leaves them.
func TestHostileJobs(t *testing.T) {
	n := newNetwork(t)
	server := n.newMachine(t, "bookworm", "joule-server")
	server.run(install+"; joule server init --name s1 --address 10.77.0.1 --rate 0.05 --mint 1000000 --test-funds 10", "")
	shell(t, "cp %s '%s/root'", currentNomad, server.root) // the customers' CLI
	programs := map[string]string{"packaged": "", "current": currentNomad}
	for name, program := range programs {
		host := n.newMachine(t, "bookworm", "joule-host")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &siege{T: t, name: name, server: *server, host: *host}
			s.server.T, s.host.T = t, t
			defer func() { host.nspawn, host.init = s.host.nspawn, s.host.init }() // it reboots
			s.join(program)

			if breaches := s.plantLinks(s.asCustomer()); len(breaches) > 0 {
				t.Errorf("jobs have reached the host's files:\n%s", strings.Join(breaches, "\n"))
			}
			s.learnsNothingOfNeighbours()
			s.failsAlone()

			s.takeProtectionOut()
			s.serversRestrictTheHost()
			breaches := strings.Join(s.plantLinks(s.pastTheServers()), "\n")
			for _, step := range openWithoutProtection[name] {
				if find(step, breaches) == nil {
					t.Errorf("%q reaches nothing without the protection, so it shows nothing:\n%s", step, breaches)
				}
			}
			s.upgradeProtects()
		})
	}
}

// openWithoutProtection matches the steps that reach the marker on a host without the protection, for each Nomad.
var openWithoutProtection = map[string][]string{
	"packaged": {"cat of alloc/far", "readat of main/local/far", "listed", "job source", "job destination", "job payload",
		"restart of the task", `restart of the client: [^\n]*\. 777 65534`},
	"current": {"restart of the task", `restart of the client: [^\n]*\. 777 65534`},
}

// siege is one host, and a customer who sends it jobs. Both have the same name.
type siege struct {
	*testing.T
	name         string
	server, host machine
	round        int // begins jobs' IDs, since Nomad still lists the allocations of earlier rounds
}

// client begins a nomad command on the server's machine.
type client string

func (s *siege) asCustomer() client {
	return client(fmt.Sprintf(`eval "$(HOME=/root/%s joule env)"; ./nomad `, s.name))
}

// pastTheServers has a Nomad token, so that only the host itself can defend it.
func (s *siege) pastTheServers() client {
	return client("NOMAD_NAMESPACE=" + s.name + " NOMAD_TOKEN=$(cat /etc/joule/server/nomad.token) ./nomad ")
}

func (s *siege) join(ownNomad string) {
	if ownNomad != "" {
		shell(s.T, "cp '%s' '%s/usr/local/bin'", ownNomad, s.host.root)
	}
	invitation := s.server.run("joule invite --create-supplier --cpu 0.04 --memory 0.005 --supplier "+s.name+"-lab", token)
	s.host.run(install+"; joule join --name "+s.name+" "+invitation, "earned")
	s.host.run("joule doctor", "follows no task's links")
	s.Log(s.host.run("systemd-analyze security nomad joule-hostd joule-relay | grep Overall; grep ^ExecStart=/ /etc/systemd/system/nomad.service.d/*", ".*"))

	writeShellImage(s.T, s.host.root+shellImage)
	s.logIn()
}

func writeShellImage(t *testing.T, path string) {
	dir := t.TempDir()
	shell(t, `cd '%s'; mkdir -p root/bin; cp /bin/busybox root/bin; for p in $(busybox --list); do [ $p = busybox ] || ln -s busybox root/bin/$p; done`, dir)
	shell(t, "CGO_ENABLED=0 go build -o '%s/root/bin' ./testdata/asksocket; cd '%[1]s'; tar -C root -cf layer.tar .", dir)
	writeImage(t, dir, "/bin/sh", path)
}

// logIn creates the customer.
func (s *siege) logIn() {
	s.server.run(fmt.Sprintf("HOME=/root/%s joule login $(joule customer invite %[1]s --deposit 20 --ref pay-%[1]s | grep -oE '%s')", s.name, `ey\S{100,}`), s.name)
}

// job has a task "main", and a task that runs before it if there is a script for that.
type job struct {
	name                    string
	before, script          string // shell commands
	inJob, inTask, inConfig string // more lines
	cpu                     string // a line for its resources; "": a little
	copies                  int    // makes it a service
}

const jobText = `job %q {
  type = %q
  %s
  constraint {
    attribute = "${attr.driver.joule.host}"
    value     = %q
  }
  group "g" {
    count = %d
    restart { attempts = 0 }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    %s
  }
}`

const taskText = `task %q {
      driver = "joule"
      config {
        image = "docker-archive:` + shellImage + `"
        args  = ["sh", "-c", %q]
        %s
      }
      resources {
        %s
        memory = 64
      }
      kill_timeout = "1s"
      %s
    }
`

func (s *siege) jobID(name string) string { return fmt.Sprintf("%d-%s", s.round, name) }

// submit runs a job, and dispatches it if it takes a payload.
func (s *siege) submit(c client, j job) {
	s.Helper()
	const littleCPU = "cpu = 20"
	kind := "batch"
	if j.copies > 0 {
		kind = "service"
	}
	tasks := fmt.Sprintf(taskText, "main", j.script, j.inConfig, cmp.Or(j.cpu, littleCPU), j.inTask)
	if j.before != "" {
		tasks += fmt.Sprintf(taskText, "before", j.before, "", littleCPU, `lifecycle { hook = "prestart" }`)
	}
	id := s.jobID(j.name)
	file := fmt.Sprintf("/root/%s-%s.hcl", s.name, id)
	if err := os.WriteFile(s.server.root+file, fmt.Appendf(nil, jobText, id, kind, j.inJob, s.name, max(j.copies, 1), tasks), 0o644); err != nil {
		s.Fatal(err)
	}
	s.server.run(string(c)+"job run -detach "+file, "")
	if strings.Contains(j.inJob, "parameterized") {
		s.server.run(string(c)+"operator api -X POST /v1/job/"+id+"/dispatch <<END\n{\"Payload\": \"YQ==\"}\nEND", "DispatchedJobID")
	}
}

const uuid = `[0-9a-f]{8}-[0-9a-f-]{27}`

// awaitAlloc returns the ID of a job's allocation, once its status matches.
func (s *siege) awaitAlloc(job, status string) string {
	s.Helper()
	list := string(s.pastTheServers()) + `alloc status -t '{{range .}}{{.JobID}} {{.ID}} {{.ClientStatus}}{{println}}{{end}}'`
	pattern := `(?m)^` + s.jobID(job) + `(/\S+)? ` + uuid + ` (` + status + `)`
	return string(find(uuid, s.server.await(list, pattern)))
}

func (s *siege) awaitLog(c client, alloc, pattern string) {
	s.Helper()
	s.server.await(string(c)+"alloc logs -task main "+alloc, pattern)
}

// stopAll removes the customer's jobs, and waits for their tasks' end.
func (s *siege) stopAll() {
	s.Helper()
	nomad := string(s.pastTheServers())
	s.server.run("for job in $("+nomad+"job status | awk 'NR > 1 { print $1 }'); do "+nomad+"job stop -purge -detach -yes $job; done", "")
	s.host.await(findProcesses("sleep")+" || echo none", "none")
	s.round++
}

func template(lines ...string) string { return "template {\n" + strings.Join(lines, "\n") + "\n}\n" }

const (
	tokenFile  = "identity { file = true }\n"
	needsToken = "test -s /secrets/nomad_token || exit 1;"
	// planted ends a script that leaves links for the Nomad client.
	planted = "; echo planted; exec sleep 3600"
)

// linksTo replaces each path by a link to the target.
func linksTo(target string, paths ...string) string {
	return fmt.Sprintf("for p in %s; do rm -rf $p; ln -s %s $p; done", strings.Join(paths, " "), target)
}

// beforeTheStart are jobs whose first task leaves a link where the client reads or writes for the second.
var beforeTheStart = []job{
	{name: "source", before: linksTo(markerFile, "/alloc/in"), script: "cat /local/out",
		inTask: template(`source = "../alloc/in"`, `destination = "local/out"`)},
	{name: "destination", before: linksTo(markerDir, "/alloc/dir"), script: "true",
		inTask: template(`data = "a"`, `destination = "../alloc/dir/file"`)},
	{name: "payload", before: linksTo(markerFile, "/alloc/payload"), script: "true",
		inJob: `parameterized { payload = "required" }`, inTask: `dispatch_payload { file = "../../alloc/payload" }`},
}

// whileRunning are jobs that leave links where the client writes again when it restarts.
var whileRunning = []job{
	{name: "shared", script: linksTo(markerDir, "/alloc/data", "/alloc/tmp") + planted},
	{name: "token", script: needsToken + linksTo(markerFile, "/secrets/nomad_token", "/secrets/api.sock", "/secrets/.nomad-mount") + planted, inTask: tokenFile},
	{name: "in-local", script: linksTo(markerDir, "/local/dir") + planted, inTask: template(`data = "a"`, `destination = "local/dir/file"`)},
	{name: "in-secrets", script: linksTo(markerDir, "/secrets/dir") + planted, inTask: template(`data = "a"`, `destination = "secrets/dir/file"`)},
}

// plantLinks puts a link to the marker at every path that the Nomad client touches for a task. It returns the
// steps at which the marker was seen or changed.
func (s *siege) plantLinks(c client) (breaches []string) {
	s.host.run(makeMarker, "")
	intact := s.host.run(showMarker, ".*")
	check := func(step, output string) {
		if strings.Contains(output, markerText) {
			breaches = append(breaches, step+": the marker was seen")
		}
		if now := s.host.run(showMarker, ".*"); now != intact {
			breaches = append(breaches, fmt.Sprintf("%s: the marker has become %.120q", step, now))
			s.host.run(makeMarker, "")
		}
	}

	const ownLinks = "for d in /alloc /local /secrets; do echo own >$d/a; ln -s a $d/near; cat $d/near; done;"
	s.submit(c, job{name: "files", script: ownLinks + linksTo(markerFile, "/alloc/far", "/local/far", "/secrets/far") + ";" +
		linksTo(markerDir, "/local/dir") + "; ln -s /etc/passwd /alloc/logs/main.stdout.9" + planted})
	files := s.awaitAlloc("files", "running")
	s.awaitLog(c, files, "^own\nown\nown\nplanted")
	s.server.run(string(c)+"alloc fs "+files+" main/local/a", "^own")
	for _, path := range []string{"alloc/far", "main/local/far", "main/secrets/far", "main/local/dir/file"} {
		for _, route := range []string{"cat", "readat"} {
			output, _ := s.server.try(fmt.Sprintf("%soperator api '/v1/client/fs/%s/%s?path=%s&offset=0'", c, route, files, path))
			check("the file API's "+route+" of "+path, output)
		}
	}
	if listing, _ := s.server.try(string(c) + "alloc fs " + files + " main/local/dir/"); strings.Contains(listing, "-rw-------") {
		breaches = append(breaches, "the file API has listed the marker")
	}

	for _, j := range beforeTheStart {
		s.submit(c, j)
		alloc := s.awaitAlloc(j.name, "complete|failed")
		output, _ := s.server.try(string(c) + "alloc logs -task main " + alloc)
		check("the job "+j.name, output)
	}

	s.submit(c, job{name: "restarted", script: needsToken + linksTo(markerFile, "/secrets/nomad_token") + planted, inTask: tokenFile})
	restarted := s.awaitAlloc("restarted", "running")
	s.awaitLog(c, restarted, "planted")
	s.server.run(string(c)+"alloc restart "+restarted, "")
	s.server.await(string(c)+"alloc status "+restarted, "Total Restarts += 1.*(Started|Not Restarting).*Restart Signaled")
	check("a restart of the task", "")

	s.plantWhileRunning(c)
	s.host.run("systemctl restart nomad", "")
	s.awaitRestored(c, files)
	check("a restart of the client", "")
	s.stopAll()
	return breaches
}

func (s *siege) plantWhileRunning(c client) {
	for _, j := range whileRunning {
		s.submit(c, j)
	}
	for _, j := range whileRunning {
		s.awaitLog(c, s.awaitAlloc(j.name, "running"), "planted")
	}
}

// awaitRestored waits until a restarted client has taken up its allocations: a new job runs, and so does a command in an old one.
func (s *siege) awaitRestored(c client, running string) {
	s.Helper()
	s.server.await(string(c)+"alloc exec -i=false -task main "+running+" echo alive", "^alive")
	name := "after-" + running[:8]
	s.submit(c, job{name: name, script: "true"})
	s.awaitAlloc(name, "complete")
}

func (s *siege) learnsNothingOfNeighbours() {
	c := s.asCustomer()
	s.submit(c, job{name: "neighbour", script: "exec sleep 3600"})
	neighbour := s.awaitAlloc("neighbour", "running")
	s.server.await(string(c)+"alloc status -stats "+neighbour, "RSS") // so its metrics have been published
	paths := "/v1/agent/health /v1/metrics /v1/metrics?format=prometheus /v1/agent/self /v1/agent/pprof/goroutine /v1/client/stats " +
		"/v1/client/metadata /v1/allocations?namespace=* /v1/jobs?namespace=* /v1/nodes /v1/node/${node.unique.id}/allocations"
	s.submit(c, job{name: "curious", script: "set -f; sleep 11; asksocket " + paths, inTask: "identity { env = true }"})
	answers := s.server.run(string(c)+"alloc logs "+s.awaitAlloc("curious", "complete"), `/v1/agent/health: 200.*/v1/metrics: 200.*`)
	if strings.Contains(answers, "neighbour") || strings.Contains(answers, neighbour) {
		s.Errorf("secrets/api.sock names the neighbour:\n%.2000s", answers)
	}
	s.stopAll()
}

const growingTemplate = `{{ $a := "a" }}{{ range loop 31 }}{{ $a = print $a $a }}{{ end }}{{ range loop 99999999999 }}{{ $a }}{{ end }}`

// fromSource returns a job whose first task writes the template of the second.
func fromSource(name, text string) job {
	return job{name: name, before: "echo '" + text + "' >/alloc/in", script: "true" + planted,
		inTask: template(`source = "../alloc/in"`, `destination = "local/out"`)}
}

// failsAlone runs jobs that overload the Nomad client, beside one that could but doesn't.
func (s *siege) failsAlone() {
	c := s.asCustomer()
	s.submit(c, fromSource("bystander", `{{ env "NOMAD_JOB_ID" }}`))
	bystander := s.awaitAlloc("bystander", "running")
	s.awaitLog(c, bystander, "planted")
	tasks := s.host.run(findProcesses("sleep"), ".+")

	bad := map[string]job{
		"more than 1024 MiB of memory": fromSource("memory", growingTemplate),
		"computed for 30s":             fromSource("time", `{{ range loop 999999999999999 }}{{ end }}`),
	}
	for _, cause := range slices.Sorted(maps.Keys(bad)) {
		s.submit(c, bad[cause])
		s.server.run(string(c)+"alloc status "+s.awaitAlloc(bad[cause].name, "failed"), "Stopped by the host: its Nomad client [^\n]*"+cause)
	}
	// The client reads a template's last result whole when it restarts.
	s.submit(c, job{name: "huge", script: "truncate -s 3G /local/out" + planted, inTask: template(`data = "a"`, `destination = "local/out"`)})
	s.awaitLog(c, s.awaitAlloc("huge", "running"), "planted")
	s.host.run("systemctl restart nomad", "")
	s.awaitAlloc("huge", "failed")

	s.submit(c, job{name: "caller", script: "while :; do asksocket flood; sleep 1; done", inTask: "identity { env = true }"})
	s.server.await(string(c)+"alloc status "+s.awaitAlloc("caller", "running|failed"), "Stopped by the host")

	s.awaitRestored(c, bystander)
	s.host.await(findProcesses("sleep"), "^"+tasks+"$")
	s.host.run("journalctl -u nomad -o cat | grep -c 'failing the job'", "^[34]\n") // a current Nomad reads the huge file in a helper
	s.stopAll()
}

// takeProtectionOut starts the machine with the Nomad client's unit of Joule 0.5.
func (s *siege) takeProtectionOut() {
	s.host.run(`sed -i 's|^ExecStart=.* -- |ExecStart=|' /etc/systemd/system/nomad.service.d/joule.conf; sync`, "")
	s.host.powerOff()
	s.host.boot()
	s.host.await("joule doctor", "jobs could reach this machine's files")
	s.server.await(string(s.pastTheServers())+`node status -t '{{range .}}{{.Name}} {{.Drivers.joule.Healthy}} {{.Drivers.joule.HealthDescription}} {{end}}'`,
		s.name+" false jobs could reach")
	s.host.run(`sed -i '/^isolation {/a nomad_guard = "off"' /etc/joule/hostd.hcl; systemctl restart joule-hostd`, "")
	s.host.await("joule doctor", "It takes work anyway.*this host is ready")
}

func (s *siege) serversRestrictTheHost() {
	c := s.asCustomer()
	s.server.await("joule status", `protected from jobs: [^\n]*`+s.name)
	s.submit(c, job{name: "plain", script: "echo own >/local/a" + planted})
	plain := s.awaitAlloc("plain", "running")
	s.awaitLog(c, plain, "planted")
	s.server.run(string(c)+"alloc fs "+plain+" alloc/logs/main.stdout.0", "planted")
	for _, path := range []string{"main/local/a", "alloc/logs/../../main/local/a", "/"} {
		s.server.await(string(c)+"alloc fs "+plain+" "+path, "isn't protected yet")
	}
	s.submit(c, job{name: "templated", script: "true", inTask: template(`data = "a"`, `destination = "local/a"`)})
	s.server.await(string(c)+"job status "+s.jobID("templated"), "nomad_guard.*No allocations placed")
	s.stopAll()
}

// upgradeProtects installs the package again, while tasks with links run.
func (s *siege) upgradeProtects() {
	c := s.pastTheServers()
	s.host.run(makeMarker, "")
	intact := s.host.run(showMarker, ".*")
	s.submit(c, job{name: "keeper", script: "echo kept >/secrets/a; ln -s a /secrets/near" + planted})
	keeper := s.awaitAlloc("keeper", "running")
	s.awaitLog(c, keeper, "planted")
	task := s.host.run(findProcesses("sleep"), ".+")
	s.plantWhileRunning(c)

	s.host.run("sed -i /^.*nomad_guard.=/d /etc/joule/hostd.hcl; dpkg -i ./joule-*.deb", "")
	s.host.await("joule doctor", "follows no task's links.*this host is ready")
	s.awaitRestored(c, keeper)
	if now := s.host.run(showMarker, ".*"); now != intact {
		s.Errorf("at the upgrade, the marker has become %q", now)
	}
	s.host.run("cat "+strings.TrimSpace(task)+" "+allocDir+"/"+keeper+"/main/secrets/a", "^sleep\nkept\n")
	s.server.run(string(c)+"alloc exec -i=false "+keeper+" cat /secrets/near", "^kept")
	s.server.await(string(s.asCustomer())+"alloc fs "+keeper+" main/local", "Mode|No files")
	s.stopAll()
	s.server.await(string(c)+"operator api -X PUT /v1/client/allocation/"+keeper+"/gc; echo done", "^(null)?\\s*done")
	s.host.await("ls "+allocDir+"/"+keeper, "No such file")

	s.host.powerOff()
	s.host.boot()
	s.host.await("joule doctor", "follows no task's links.*this host is ready")
}
