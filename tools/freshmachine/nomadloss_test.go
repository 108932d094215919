package freshmachine

import (
	"fmt"
	"testing"

	"github.com/joulecloud/joule/cli/manual"
)

// TestLossOfNomadsData follows "Restoring only Nomad's state" in docs/guides/operator/recovery.md.
func TestLossOfNomadsData(t *testing.T) {
	n := newNetwork(t)
	var servers []*machine
	for range 3 {
		servers = append(servers, n.newMachine(t, "bookworm", "joule-server"))
	}
	first, host := servers[0], n.newMachine(t, "bookworm", "joule-host")
	for _, m := range append(servers, host) {
		m.run(install, "")
	}
	first.run("joule server init --name s1 --address 10.77.0.1 --domain run.test --rate 0.05 --mint 1000000 --test-funds 10", "joule-nomad")
	for i, m := range servers[1:] {
		m.run("joule server join "+first.run(fmt.Sprintf("joule server invite s%d --address %s", i+2, m.ip), token), "joule-nomad")
	}
	host.run("joule join "+first.run("joule invite --supplier lab --create-supplier --cpu 0.04 --memory 0.005", token), "earned")
	host.run(asCustomer+"joule login "+first.run("joule customer invite acme --deposit 20 --ref pay_1", token), "acme")
	writeWebImage(t, host.root+webImage)
	writeShellImage(t, host.root+shellImage)
	const run = asCustomer + "joule run --cpu 100 "
	host.run("printf hunter2 | "+asCustomer+"joule secret set PASSWORD", "")
	for _, app := range []string{"web", "ended"} {
		host.run(asCustomer+"joule deploy docker-archive:"+webImage+" --port 8080 --name "+app, "")
	}
	host.run(run+"--detach --name train docker-archive:"+shellImage+" sleep 20", "")
	first.await("joule lease list --open", "train")
	first.run("joule operator snapshot save joule.backup", "saved")
	host.run(asCustomer+"joule stop ended; "+asCustomer+"joule wait train", "")
	const endedLeases = "joule lease list | grep -cE 'ended|train'"
	first.await("joule lease list --open | grep -cE 'ended|train'", "^0")
	before := first.run(endedLeases, `\d+`)

	startEmpty := blockWith(t, manual.Page(t, "docs/guides/operator/recovery.md"), "first-server.env")
	for _, hostsNotice := range []bool{false, true} {
		for _, m := range servers {
			m.run("systemctl stop joule-nomad; rm -r /var/lib/joule-nomad-server/*", "")
		}
		first.run(startEmpty, "")
		for _, m := range servers[1:] {
			m.run("systemctl start joule-nomad", "")
		}
		if hostsNotice {
			first.run("systemctl restart joule-server", "") // it bootstraps Nomad's ACLs
			first.await("joule lease list --open | grep -c web", "^0")
		}
		t.Log(first.run("joule operator snapshot restore joule.backup --only-nomad --yes", `.*acme/ended\s+acme/train\nSecrets`))
		// For 5 s, a server remembers that the empty Nomad didn't know its token.
		host.await(asCustomer+`joule env >env.sh && . ./env.sh && /usr/lib/joule/nomad job status`, "web.*running")
		first.await("joule lease list --open", "web")
		(&region{host: host}).awaitAnswer("web")
		host.run(run+"--secret PASSWORD docker-archive:"+shellImage+" env", "PASSWORD=hunter2")
		if after := first.run(endedLeases, `\d+`); after != before {
			t.Errorf("the jobs that had ended have %s leases, and had %s", after, before)
		}
		first.await(asNomadAdmin+"operator raft list-peers", `(true.*){3}`)
		t.Log(first.run("joule lease list", ".*"))
	}
	host.run(asCustomer+"joule deploy docker-archive:"+webImage+" --port 8080 --name ended", "")
	first.await("joule status", "3 of 3 servers healthy. 1 of 1 host")
}
