package freshmachine

import (
	"encoding/json"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

// An emulated host is too slow for the servers' challenges, and pauses for longer than a slot's usual lease.
const (
	patientServer = `market { measure_every = "0s" }
failover { lost_after = "4m" }`
	patientHost = `min_slot_lease = "10s"`
)

// usdPerCPUHour makes a millisecond of CPU time cost 1,000 nano-USD. Nothing else has a price.
const usdPerCPUHour = "3.60"

// TestHostWithCgroupsV2 has a virtual machine join servers that run outside it.
func TestHostWithCgroupsV2(t *testing.T) {
	if *guestDisk == "" {
		t.Skip("needs a virtual machine: make test-guest")
	}
	n := newNetwork(t)
	server := n.newMachine(t, "bookworm", "joule-server")
	server.run(install+"; joule server init --name s1 --address 10.77.0.1 --rate 0.05 --mint 1000000 --test-funds 10", "")
	server.run("echo '"+patientServer+"' >>/etc/joule/server.hcl; systemctl restart joule-server; ln -s /usr/lib/joule/nomad", "")
	files := t.TempDir()
	shell(t, "cp ../../build/joule-host_%s_%s.deb '%s'", *version, runtime.GOARCH, files)
	writeShellImage(t, files+"/shell.tar")
	host := n.newGuest(t, files)
	t.Log(host.run("uname -r; stat -fc %T /sys/fs/cgroup", ".*cgroup2fs"))

	invitation := server.run("joule invite --create-supplier --supplier lab --cpu "+usdPerCPUHour, token)
	host.run("dpkg -i /mnt/*.deb; echo '"+patientHost+"' >>/etc/joule/hostd.hcl", "")
	host.run("joule join --name v2 "+invitation+"; cp /mnt/shell.tar "+shellImage, "earned")
	(&siege{T: t, name: "v2", server: *server}).logIn()
	for round, part := range []struct {
		name string
		run  func(*siege)
	}{
		{"the bill", (*siege).billsCPUTime},
		{"lack of memory", (*siege).deliversAfterOOM},
		{"a price cap", (*siege).throttlesAtTheCap},
		{"reserved cores", (*siege).reservesACore},
		{"a frozen standby", (*siege).freezesAStandby},
		{"the guard", (*siege).guardsTheClient},
	} {
		t.Run(part.name, func(t *testing.T) {
			s := &siege{T: t, name: "v2", server: *server, host: *host, round: round}
			s.server.T, s.host.T = t, t
			part.run(s)
		})
	}
}

// joule begins a command of the customer.
func (s *siege) joule() string { return "HOME=/root/" + s.name + " joule " }

func (s *siege) runLine(flags, script string) string {
	return s.joule() + "run --cpu 100 --network none " + flags + " docker-archive:" + shellImage + " sh -c '" + script + "'"
}

type billedLease struct {
	Job     string
	Quality []string
	Charged float64 `json:"charged_nusd"`
	Billed  struct {
		CPU  float64 `json:"cpu_ms"`
		Wall float64 `json:"wall_ms"`
	}
}

// burn tries to keep two cores busy for 10 s. It returns the task's lease, the CPU time that its cgroup counted meanwhile,
// and the cgroup's limit at the end, which is 0 if there is none.
func (s *siege) burn(name, maxHourly string) (_ billedLease, usedMs, limitCores float64) {
	const script = `spin() { while :; do :; done; }; stat=/sys/fs/cgroup/cpu.stat
read _ before <$stat; spin & first=$!; spin & sleep 10; kill $first $!; read _ after <$stat
read quota period </sys/fs/cgroup/cpu.max; echo used $((after - before)) ${quota/max/0} $period`
	said := s.server.run(s.runLine("--name "+name+" --max-hourly "+maxHourly, script), `used \d+ \d+ \d+`)
	var usec, quota, period float64
	testkit.Must(fmt.Sscanf(said, "used %f %f %f", &usec, &quota, &period))
	s.server.await(s.joule()+"lease list", `closed[^\n]*`+name)
	var list struct{ Leases []billedLease }
	testkit.NoError(s, json.Unmarshal([]byte(s.server.run(s.joule()+"-o json lease list", `\{.*\}`)), &list))
	lease := list.Leases[slices.IndexFunc(list.Leases, func(l billedLease) bool { return l.Job == name })]
	s.Logf("%+v; the task counted %.0f ms, with a limit of %.2f cores", lease, usec/1000, quota/period)
	return lease, usec / 1000, quota / period
}

func (s *siege) billsCPUTime() {
	lease, usedMs, _ := s.burn("busy", "none")
	// The task's own count lacks its start and its exit.
	if math.Abs(lease.Billed.CPU-usedMs) > usedMs/10 || lease.Billed.Wall < 10_000 || lease.Charged != 1000*lease.Billed.CPU {
		s.Error("the bill doesn't match the task's use")
	}
}

func (s *siege) deliversAfterOOM() {
	const hungry = "dd if=/dev/zero of=/dev/null bs=300M count=1"
	run := s.runLine("--memory 96 --out results", hungry+" || echo kept >/out/a; exec "+hungry) // the shell outlives the first one
	s.server.run(run+" || echo exit $?; cat results/a", "exit 137\nkept")
}

func (s *siege) throttlesAtTheCap() {
	const paidCores = 1.1
	lease, usedMs, limitCores := s.burn("capped", "3.96")
	// An emulated host may be too busy to exceed the cap. What a task has saved in 10 s can double its limit.
	if limitCores < paidCores/2 || limitCores > 3*paidCores {
		s.Errorf("the cgroup's limit is %v cores", limitCores)
	}
	if usedMs > 1.25*paidCores*lease.Billed.Wall || lease.Charged > 1000*paidCores*lease.Billed.Wall {
		s.Errorf("the cap pays for %v cores", paidCores)
	}
}

func (s *siege) reservesACore() {
	c := s.asCustomer()
	s.submit(c, job{name: "other", script: "exec sleep 3600"})
	s.awaitAlloc("other", "running")
	s.submit(c, job{name: "own", script: "exec sleep 3600", cpu: "cores = 1"})
	s.awaitAlloc("own", "running")
	s.host.await("for p in $(pgrep -x sleep); do grep Cpus_allowed_list /proc/$p/status; done | cut -f2 | sort", "^0\n1\n$")
	s.stopAll()
}

func (s *siege) freezesAStandby() {
	s.submit(s.asCustomer(), job{name: "pool", script: "exec sleep 3600", copies: 2, inConfig: "pool { active = 1 }"})
	pool := s.jobID("pool")
	status := s.joule() + "pool status " + pool
	s.server.await(status, "1 of 1 slots? held, 1 of 1 standby ready")
	const frozen = "for p in $(pgrep -x sleep); do grep frozen /sys/fs/cgroup$(cut -d: -f3 /proc/$p/cgroup)/cgroup.events; done | tr -dc 01"
	before := s.host.await(frozen, "^(01|10)$")
	s.server.run(s.joule()+"pool promote "+pool, "")
	s.host.await(frozen, "^"+before[1:]+before[:1]+"$")
	s.stopAll()
}

// pauseTheClient stops the Nomad client now and then, until it ends. An emulated CPU may need over 30 s to fill
// the client's memory, and without pauses the guard would then kill the client for its computing.
const pauseTheClient = `client=$(pgrep -f '^[^ ]*nomad agent'); echo $client
while sleep 10 && kill -STOP $client; do sleep 2; kill -CONT $client; done </dev/null >/dev/null 2>&1 &
true`

// guardsTheClient tries a link to the supplier's files, and a template that would exhaust the Nomad client's memory.
func (s *siege) guardsTheClient() {
	c := s.asCustomer()
	s.host.run(makeMarker+"; joule doctor", "follows no task's links")
	s.submit(c, job{name: "link", script: "echo own >/local/a; " + linksTo(markerFile, "/local/far") + planted})
	link := s.awaitAlloc("link", "running")
	s.awaitLog(c, link, "planted")
	read := string(c) + "operator api /v1/client/fs/cat/" + link + "?path=main/local/"
	s.server.run(read+"a", "^own")
	if said, _ := s.server.try(read + "far"); strings.Contains(said, markerText) {
		s.Error("the job has read the marker")
	}
	s.host.run(pauseTheClient, `\d`)
	s.submit(c, fromSource("memory", `{{ sprig_repeat 2000000000 "a" }}`))
	s.server.run(string(c)+"alloc status "+s.awaitAlloc("memory", "failed"), "Stopped by the host: its Nomad client [^\n]*of memory")
	s.host.run("pgrep -x sleep", `\d`)
}
