package freshmachine

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

const (
	nomadPage  = "../../docs/guides/operator/nomad.md"
	manualPage = "../../docs/guides/supplier/manual-install.md"
)

// TestExistingNomad adds Joule to a Nomad that runs jobs of its own, by both ways of the manual.
func TestExistingNomad(t *testing.T) {
	n := newNetwork(t)
	server := n.newMachine(t, "bookworm", "joule-server")
	host := n.newMachine(t, "bookworm", "joule-host")
	byHand := n.newMachine(t, "bookworm", "joule")
	server.startOwnNomad("server {\n enabled = true\n bootstrap_expect = 1\n}\n")
	server.await("nomad acl bootstrap -t '{{.SecretID}}' >nomad.token && echo done", "done")
	server.run(`echo "export NOMAD_TOKEN=$(cat nomad.token)" >>.profile`, "")
	shop, blog := startOwnJob(server, host, "shop"), startOwnJob(server, byHand, "blog")

	joinBeside(server, host)
	shop.isManaged("joule join")
	host.run(`printf 'sell {\n bandwidth = "50Mbit"\n}\n' >>/etc/joule/hostd.hcl; joule join`, "")
	host.await("iptables -t mangle -S JOULE-LIMIT", "-i joule ") // and not the bridge of the owner's jobs
	tasksIgnoreTheUmask(server, host)
	host.run("dpkg -i ./joule-*.deb", "")
	host.await("joule doctor", "this host is ready")
	host.await(`ls -l /proc/*/exe 2>/dev/null | grep -E 'joule.*deleted' || echo replaced`, "^replaced")
	shop.isManaged("an upgrade")
	host.run("joule leave --yes --deadline 5s; ! ls /etc/systemd/system/joule-nomad*", "has left")
	shop.isManaged("joule leave")

	invitation := server.run("joule invite --supplier home-lab --cpu 0.04", token)
	host.run("! joule join --replace-nomad "+invitation, "has tasks, which nothing would manage")
	host.run("joule join "+invitation, "earned")
	host.run("systemctl revert joule-nomad-client", "") // it removes the drop-in of joule join too
	host.run("apt-get purge -y -q joule-host; systemctl is-enabled nomad; ! ls /etc/systemd/system/joule-nomad*", "")
	host.run("! systemctl is-active joule-nomad-client", "")
	shop.isManaged("the package's removal")
	server.run("nomad job stop -detach shop", "")
	host.await(findOwnTask+" || echo ended", "ended")

	convertByHand(server, byHand, blog)
	doctorNamesStrictIntroduction(server, byHand)
}

// startOwnNomad starts a current Nomad as its makers' package does, but with a strict umask.
func (m *machine) startOwnNomad(config string) {
	shell(m.T, "cp %s '%s/usr/bin'; mkdir '%[2]s/etc/nomad.d'", currentNomad, m.root)
	m.write("/etc/nomad.d/nomad.hcl", "data_dir = \"/opt/nomad/data\"\ndisable_update_check = true\nacl { enabled = true }\n"+config)
	m.write("/usr/lib/systemd/system/nomad.service",
		"[Service]\nExecStart=/usr/bin/nomad agent -config /etc/nomad.d\nKillMode=process\nKillSignal=SIGINT\nUMask=0077\n[Install]\nWantedBy=multi-user.target\n")
	m.run("systemctl enable --now nomad", "")
}

func (m *machine) write(path, text string) {
	m.Helper()
	if err := os.WriteFile(m.root+path, []byte(text), 0o644); err != nil {
		m.Fatal(err)
	}
}

// blockOf returns the page's first block of code that contains the text.
func blockOf(t *testing.T, page, text string) string {
	t.Helper()
	content, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range regexp.MustCompile("(?ms)^```\\w*\n(.*?)^```$").FindAllStringSubmatch(string(content), -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}
	t.Fatalf("%s has no block with %q", page, text)
	return ""
}

const ownClient = `client {
  enabled  = true
  servers  = ["10.77.0.1"]
  cni_path = "/usr/lib/cni"
  options { "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean" }
}
plugin "raw_exec" { config { enabled = true } }
`

const ownJobText = `job "NAME" {
  constraint {
    attribute = "${node.unique.name}"
    value     = "NAME"
  }
  group "g" {
    network {
      mode = "bridge"
      port "http" { static = 8080 }
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/usr/local/bin/busybox"
        args    = ["httpd", "-f", "-p", "8080", "-h", "/etc"]
      }
    }
  }
}
`

var findOwnTask = findProcesses("busybox")

// ownJob is a web server that Nomad ran before Joule came.
type ownJob struct {
	server, host   *machine
	alloc, process string
}

func startOwnJob(server, host *machine, name string) *ownJob {
	shell(host.T, "cp /bin/busybox '%s/usr/local/bin'", host.root)
	host.run("apt-get install -y -q --no-install-recommends containernetworking-plugins iptables iproute2 libseccomp2", "")
	host.startOwnNomad(`name = "` + name + "\"\n" + ownClient)
	server.write("/root/own.hcl", strings.ReplaceAll(ownJobText, "NAME", name))
	server.run("nomad job run -detach own.hcl", "")
	running := server.await("nomad job allocs -t '{{range .}}{{.ID}} {{.ClientStatus}}{{end}}' "+name, uuid+" running")
	return &ownJob{server, host, string(find(uuid, running)), host.await(findOwnTask, `/proc/\d+/`)}
}

// isManaged checks that the job's first process still serves, and that Nomad reaches it.
func (j *ownJob) isManaged(after string) {
	j.host.Helper()
	j.host.Logf("the own job after %s", after)
	j.host.run(findOwnTask, j.process)
	j.server.await("nomad alloc exec -i=false "+j.alloc+" /bin/echo reached </dev/null", "^reached")
	j.server.run("nomad alloc status -t '{{.ClientStatus}} {{.TaskStates.t.Restarts}}' "+j.alloc, "^running 0")
	j.server.run(`bash -c 'exec 3<>/dev/tcp/`+j.host.ip+`/8080; printf "GET /hostname HTTP/1.0\r\n\r\n" >&3; cat <&3'`, "debian")
}

// joinBeside takes the steps of "Adding Joule to a Nomad that runs jobs".
func joinBeside(server, host *machine) {
	steps := 0
	typeAt := func(m *machine, command, pattern string) string {
		m.Helper()
		steps++
		return m.run(command, pattern)
	}
	typeAt(server, install, "")
	typeAt(server, "joule server init --address 10.77.0.1 --nomad http://127.0.0.1:4646 --nomad-token-file nomad.token --rate 0.05 --mint 1000000 --test-funds 10", "")
	server.await("joule status", "would replace hosts' tasks[^\n]*heartbeat_grace is 10s")
	typeAt(server, "cat >/etc/nomad.d/joule.hcl <<END\n"+blockOf(server.T, nomadPage, "heartbeat_grace")+"END", "")
	typeAt(server, "systemctl restart nomad", "")
	server.await("nomad node status", "ready.*ready")
	invitation := typeAt(server, "joule invite --supplier home-lab --create-supplier --cpu 0.04 --memory 0.005", token)
	typeAt(host, install+"; ! command -v runc", "")
	host.Log(typeAt(host, "joule join --name beside "+invitation, ".*stay as they are.*earned.*"))
	typeAt(host, "NOMAD_ADDR=http://127.0.0.1:4646 joule doctor", `ok +runc: version [\d.]+ runs.*this host is ready`)
	if steps > 10 {
		host.Errorf("it took %d steps, want at most 10", steps)
	}
	server.await("joule status >status; cat status; grep -qE 'heartbeat_grace|runc' status || echo quiet", "quiet")
}

// showModes prints what a task without root finds.
const showModes = `umask; stat -c '%n %a' / /etc /etc/hosts /etc/resolv.conf /etc/hostname /local/dir /local/dir/file; ` +
	`for d in /local /secrets /alloc/data /alloc/tmp; do touch $d/mine || echo closed $d; done; echo shown; exec sleep 3600`

func tasksIgnoreTheUmask(server, host *machine) {
	host.run("printf '[Service]\\nUMask=0077\\n' >/etc/systemd/system/joule-nomad-client.service.d/umask.conf; systemctl daemon-reload; systemctl restart joule-nomad-client", "")
	host.await("joule doctor", "this host is ready")
	writeShellImage(host.T, host.root+shellImage)
	s := &siege{T: host.T, name: "beside", server: *server, host: *host}
	shell(s.T, "ln -s /usr/bin/nomad '%s/root/nomad'", server.root)
	s.logIn()
	s.submit(s.asCustomer(), job{name: "modes", script: showModes, inConfig: `dns_options = ["ndots:2"]` + "\n" + `extra_hosts = ["db:192.0.2.1"]`,
		inTask: `user = "1000"` + "\n" + template(`data = "a"`, `destination = "local/dir/file"`)})
	nomad := string(s.asCustomer())
	alloc := server.await(nomad+"job allocs -t '{{range .}}{{.ID}}{{end}}' "+s.jobID("modes"), uuid)
	const want = "0022\n/ 755\n/etc 755\n/etc/hosts 644\n/etc/resolv.conf 644\n/etc/hostname 644\n/local/dir 755\n/local/dir/file 644\nshown"
	if got := server.await(nomad+"alloc logs "+alloc, ".*shown"); got != want {
		host.Errorf("the task sees\n%s\nwant\n%s", got, want)
	}
	if got := server.run(nomad+"alloc exec -i=false "+alloc+" sh -c umask </dev/null", `\d+`); got != "0022" {
		host.Errorf("alloc exec has the umask %s, want 0022", got)
	}
	server.run(nomad+"job stop -detach "+s.jobID("modes"), "")
}

// convertByHand follows manual-install.md, first without its drain.
func convertByHand(server, host *machine, own *ownJob) {
	page := func(text string) string { return blockOf(host.T, manualPage, text) }
	host.run("apt-get install -y -q --no-install-recommends ./joule_*.deb; systemctl restart nomad", "keeps its drivers")
	host.run("! ls /opt/nomad/data/plugins/*", "")
	host.run("! joule join "+server.run("joule invite --supplier home-lab --cpu 0.04", token), "the package joule-host")
	own.isManaged("installing the package joule")

	host.run(page("guard.conf"), "")
	shell(host.T, "cp '%s/root/joule-ca.pem' '%s/etc/joule/ca.pem'", server.root, host.root)
	host.write("/etc/joule/hostd.hcl", regexp.MustCompile(`\["https.*\]`).ReplaceAllString(page("nomad_link"), `["https://10.77.0.1:7433"]`))
	host.write("/etc/nomad.d/joule.hcl", page("driver.allowlist"))
	server.write("/root/gpu-1.pub", host.run("joule host key --config /etc/joule/hostd.hcl", ".*"))
	server.run("joule host enroll gpu-1 --supplier home-lab --class datacenter --public-key @gpu-1.pub; joule offer set gpu-1 --cpu 0.09", "")
	_, _ = host.try(page("systemctl restart")) // the doctor fails
	host.await("joule doctor", `couldn't manage with Joule's settings: "blog" \(driver "raw_exec"\)`)

	const swap = "systemctl daemon-reload; systemctl restart nomad"
	host.run("mv /etc/nomad.d/joule.hcl /etc/systemd/system/nomad.service.d/guard.conf .; "+swap, "")
	own.isManaged("the guard's refusal")
	drain, _, _ := strings.Cut(page("node drain"), "\n")
	host.run("NOMAD_TOKEN="+server.run("cat nomad.token", uuid)+" "+drain, "")
	host.await(findOwnTask+" || echo ended", "ended")
	host.run("sed -i /servers/d /etc/nomad.d/nomad.hcl; mv joule.hcl /etc/nomad.d; mv guard.conf /etc/systemd/system/nomad.service.d; "+swap, "")
	host.await("joule doctor", "drain gpu-1 --cancel")
	server.run("joule host drain gpu-1 --cancel", "")
	host.await("joule doctor", "this host is ready")
	host.await("NOMAD_TOKEN="+server.run("cat nomad.token", uuid)+" joule doctor", "groups can have their own networks.*this host is ready")

	// The supplier prefers Debian's runc.
	host.run(`apt-get install -y -q --no-install-recommends runc; echo 'runtimes = ["/usr/sbin/runc"]' >>/etc/joule/hostd.hcl; systemctl restart joule-hostd`, "")
	host.await("joule doctor", `warn +/usr/sbin/runc: version 1\.1\.5\S* runs a container, but lacks[^\n]*\n[^\n]*replace "/usr/sbin/runc" by "runc"`)
	server.await("joule status", `1 host has a runc that lacks[^\n]*gpu-1 \(1\.1\.5\)`)
}

func doctorNamesStrictIntroduction(server, host *machine) {
	const setting = `echo 'server { client_introduction { enforcement = "MODE" } }' >/etc/nomad.d/introduction.hcl; systemctl restart nomad`
	host.run("systemctl stop nomad; rm -r /opt/nomad/data/client", "")
	server.run(strings.Replace(setting, "MODE", "strict", 1), "")
	server.await(`nomad operator api -X POST /v1/node/$(nomad node status -quiet -filter 'Name == "gpu-1"')/purge </dev/null`, "NodeModifyIndex")
	host.run("systemctl start nomad", "")
	server.await("joule status", "its client_introduction is strict")
	host.Log(host.await("joule doctor", `fail +node: [^\n]*client_introduction is strict.*`))
	server.run(strings.Replace(setting, "MODE", "warn", 1), "")
	host.await("joule doctor", "this host is ready")
}
