package freshmachine

import (
	"strings"
	"testing"
	"time"
)

const (
	install = "apt-get install -y -q --no-install-recommends ./joule-*.deb"
	token   = `ey\S{100,}`
)

func TestFreshMachines(t *testing.T) {
	n := newNetwork(t)
	operator := installServers(t, n)
	operator.run(`joule rate set 0.05; joule mint 1000000 --ref genesis; joule supplier create home-lab
		nomad namespace apply joule-test; joule customer create joule-test --namespace joule-test; joule deposit joule-test 10 --ref test-tasks-1`, "")
	runCashier(operator)
	for _, release := range []string{"bookworm", "trixie"} {
		t.Run(release, func(t *testing.T) {
			op := *operator
			op.T = t
			hostsLife(&op, n.newMachine(t, release, "joule-host"), release)
		})
	}
}

// installServers sets three servers up, and returns the first, where the operator is logged in.
func installServers(t *testing.T, n *network) *machine {
	first := n.newMachine(t, "bookworm", "joule-server")
	shell(t, "cp ../../build/bin/nomad '%s/usr/local/bin'; cp testdata/*.* '%[1]s/root'", first.root)
	first.run(install+"; sh -e nomad-server.sh", "joule server init")
	t.Log(first.run("joule server init --name s1 --address 10.77.0.1 --nomad $NOMAD_ADDR --nomad-ca-file $NOMAD_CACERT --nomad-token-file nomad.token", ".*by systemd.*"))
	first.await("joule operator raft peers", "leader")
	var last *machine
	for _, name := range []string{"s2", "s3"} {
		last = n.newMachine(t, "trixie", "joule-server")
		last.run(install+" && joule server join "+first.run("joule server invite "+name+" --address "+last.ip, token), "by systemd")
	}
	first.await("joule status", "3 of 3 servers")
	first.run("joule operator certs renew", "(valid until.*){3}")
	last.powerOff()
	first.await("joule status", "2 of 3 servers")
	last.boot()
	first.await("joule status", "3 of 3 servers")
	return first
}

// runCashier sets a cashier up beside a server, and has it pay a withdrawal into a bank's file.
func runCashier(m *machine) {
	m.run(`install -d -m 700 /etc/joule/cashier; install -d -m 750 -o joule-cashier -g joule-cashier /var/spool/joule; umask 077
		cp joule-ca.pem /etc/joule/cashier; cp cashier.hcl /etc/joule; cd /etc/joule/cashier
		joule access create cashier --role cashier >token
		chown -R joule-cashier: /etc/joule/cashier /etc/joule/cashier.hcl
		runuser -u joule-cashier -- joule cashier -config /etc/joule/cashier.hcl --check
		systemctl enable --now joule-cashier`, "is valid")
	m.run("joule withdraw request 1 --customer joule-test --currency usd --to GB82WEST12345698765432,Acme,London,GB", "requested")
	m.await("joule cashier status", "withdrawal/1 +payout +sent")
	m.await("stat -c %a /var/spool/joule/*.xml", "^640")
	m.run("! runuser -u joule-cashier -- ls /etc/joule/server && ! runuser -u joule-server -- ls /etc/joule/cashier", "")
	m.run("dpkg -i joule-server*.deb", "")
	m.await("joule cashier status", "withdrawal/1 +payout +sent")
	m.await("joule status", "Healthy, with 3 warnings.\n3 of 3 servers")
	m.run("joule status --output json", "nomad_unmanaged.*nomad_exposed.*nomad_heartbeat_grace") // this test's Nomad is the operator's own
}

// hostsLife has a machine join, be mended, restart, leave while it works, and join again.
func hostsLife(operator, host *machine, person string) {
	invitation := operator.run("joule invite --supplier home-lab --cpu 0.04 --memory 0.005 --gpu H100=1.80,A10=0.40 --login "+person, token)
	began := time.Now()
	host.Log(host.run(install+" && joule join "+invitation, `This machine is host debian.*earned 0\.0+[1-9].*takes work.*`))
	host.Logf("from a bare machine to the first earning: %.0f s", time.Since(began).Seconds())
	name := host.run("grep '^host' /etc/joule/hostd.hcl", `debian[-\w]*`)
	host.run("joule earnings --by host", name+` .* 0\.0+[1-9]`)
	host.run("joule host list", `H100\D+1\.80`)
	host.run("joule doctor", "this host is ready")
	host.run("HOME=/nowhere joule host list --token-file .config/joule/contexts/default/token", name)
	operator.run(`nomad node status -t '{{range .}}{{range $name, $_ := .Drivers}}{{$name}} {{end}}{{end}}'`, `^(joule\s*)+$`)

	if out := host.run("joule join "+invitation+"; joule join", ".*"); strings.Contains(out, "wrote") || strings.Contains(out, "Starting") || strings.Contains(out, "test task") {
		host.Errorf("joining again changed something:\n%s", out)
	}
	host.run("echo nonsense >/etc/joule/nomad/client.hcl; systemctl stop joule-hostd; joule join", "Starting joule-hostd.*wrote /etc/joule/nomad/client.hcl.*Starting nomad.*takes work")

	// A network in the bridge's range appears.
	host.run("ip route add blackhole 172.26.70.0/24; joule join; grep subnet /etc/joule/nomad/client.hcl", "Tasks get addresses in.*172.26.240.0/20")
	host.run("iptables -A OUTPUT -p tcp --dport 4647 -j REJECT; joule join; iptables -F OUTPUT", "takes work") // it needs no way to Nomad
	// An upgrade leaves no old program running, although this machine has no /bin/kill.
	host.run("dpkg -i ./joule-*.deb", "")
	host.await(`ls -l /proc/*/exe 2>/dev/null | grep -E '(joule|nomad).*deleted' || echo replaced`, "^replaced")
	host.await("joule doctor", "this host is ready")

	host.powerOff()
	host.boot()
	operator.run("nomad job run -detach work.nomad.hcl", "")
	host.await("joule task list", "work")

	host.await("systemd-inhibit --list", "(?i)joule.*sleep")
	host.Log(host.run("joule pause; joule join", ".*paused.*"))
	host.await("systemd-inhibit --list", "No inhibitors")
	operator.await("joule host list", name+` [^\n]*no: it is paused`)
	host.run(`printf 'sell {\ncores = 1\nmemory = "1GiB"\n}\n' >>/etc/joule/hostd.hcl; joule join; joule resume`, "wrote /etc/joule/nomad/client.hcl")
	operator.await("nomad node status -json $(nomad node status -quiet -filter 'Name == \""+name+"\"')", `"cpu.reservablecores": "1"`)
	operator.await("joule lease list --open", "work")

	host.run("! joule leave", "--yes")
	host.Log(host.run("joule leave --yes --deadline 10s", ".*has left.*"))
	operator.run("nomad job stop -purge -detach -namespace joule-test work; joule host list", name+` [^\n]*retired`)
	host.run("ls /etc/joule; ls -d /var/lib/joule/host.key /var/lib/joule-nomad /etc/systemd/system/nomad* 2>/dev/null || grep -hsE 'nomad|joule' /proc/*/comm || :", `^hostd.hcl\nnomad.hcl\n$`)

	host.run("! joule join "+invitation, "used up")
	own := host.run("joule invite", token) // as the supplier, and without prices
	host.run("! joule join "+own, "has no prices")
	host.run("joule join --cpu 0.05 "+own, `host debian-\w+ .*earned.*cpu 0\.05`)
	operator.run(host.run("joule leave --yes --force", `joule host retire \S+ --yes`), "retired")
	host.run("! joule leave --yes", "joined no cluster")
	host.run("apt-get purge -y -q joule-host; ! ls -d /etc/joule && ! ls -d /var/lib/joule*", "")
}
