package freshmachine

import (
	"fmt"
	"regexp"
	"runtime"
	"testing"
)

// TestUpgradeGuide sets a region up with the packages of an earlier release, and then follows docs/upgrade.md.
func TestUpgradeGuide(t *testing.T) {
	for _, old := range []struct{ release, number string }{
		{"0.4", "0.1.0"},
		{"0.6", "0.6.0"},
		{"0.7", "0.6.0"},
	} {
		t.Run(old.release, func(t *testing.T) { followUpgradeGuide(t, old.release, old.number) })
	}
}

// upgrade installs today's package over an older one. Its number must rise, or package managers may keep the old files.
func (m *machine) upgrade(pkg, oldNumber string) {
	m.Helper()
	installed := "dpkg-query --show --showformat '${Version}' " + pkg
	m.run(installed, "^"+regexp.QuoteMeta(oldNumber)+"$")
	m.run(install, "")
	m.run(fmt.Sprintf(`dpkg --compare-versions "$(%s)" gt %s`, installed, oldNumber), "")
	m.run("joule --version", `\b`+regexp.QuoteMeta(*version)+`\b`)
}

// followUpgradeGuide starts from a release whose packages have the given number.
func followUpgradeGuide(t *testing.T, release, number string) {
	n := newNetwork(t)
	withRelease := func(pkg string) *machine {
		m := n.newMachine(t, "bookworm", pkg)
		shell(t, "cp '%s/release-%s/%s_%s_%s.deb' '%s/root/released.deb'", *roots, release, pkg, number, runtime.GOARCH, m.root)
		m.run("apt-get install -y -q --no-install-recommends ./released.deb", "")
		return m
	}
	servers := []*machine{withRelease("joule-server"), withRelease("joule-server"), withRelease("joule-server")}
	first, host := servers[0], withRelease("joule-host")
	first.run("joule server init --name s1 --address 10.77.0.1 --domain run.test --rate 0.05 --mint 1000000 --test-funds 10 --earned-stake", "")
	for i, m := range servers[1:] {
		m.run("joule server join "+first.run(fmt.Sprintf("joule server invite s%d --address %s", i+2, m.ip), token), "")
	}
	hasRuns := release == "0.7"
	invite, join := "joule invite --supplier home-lab --create-supplier --cpu 0.04 --memory 0.005", "joule join "
	if hasRuns {
		invite, join = invite+" --registry "+heldRegistry, join+"--allow-private "
	}
	host.run(join+first.run(invite, token), "earned")
	writeWebImage(t, host.root+webImage)
	host.run(asCustomer+"joule login "+first.run("joule customer invite acme --deposit 20 --ref pay_1", token), "acme")
	r := &region{servers: servers, host: host, otherHost: host}
	hasVolumes := release != "0.4"
	if hasVolumes {
		r.addVolumes()
		r.startWriter()
	}
	host.run(asCustomer+"joule deploy docker-archive:"+webImage+" --name web --port 8080", "")
	r.awaitAnswer("web")
	var image heldImage
	if hasRuns {
		image = n.serveHeldImage(t, host.root+shellImage)
		r.leaveRunsWaiting()
	}
	before := r.tasks()
	awaitServers := func() { first.await("joule status", "3 of 3 servers healthy") }

	// Servers
	first.run("joule operator snapshot save before.backup", "saved")
	for _, m := range servers {
		m.upgrade("joule-server", number)
		awaitServers()
		m.run("grep -c 87600h /etc/joule/nomad-server/server.hcl", "^2")
	}
	// Hosts
	if release == "0.4" {
		first.await("joule status", "1 host isn't protected")
	}
	if hasRuns {
		r.beginStart(image)
	}
	host.upgrade("joule-host", number)
	if hasRuns {
		image.release()
	}
	host.await("joule doctor", "follows no task's links")
	// New tasks get the package's runc, and the running ones still need Debian's.
	host.run("apt-get autoremove -y -q; joule doctor", `ok +runc: version [\d.]+ runs`)
	host.run("grep -l /usr/sbin/runc /var/lib/joule/tasks/*/*.json && test -x /usr/sbin/runc", "")
	for _, m := range servers {
		if m != first {
			shell(t, "cp '%s/root/joule-ca-key.pem' '%s/root'", first.root, m.root)
		}
		if release == "0.4" {
			m.run("joule server protect --ca-key joule-ca-key.pem", "recovery key")
			awaitServers()
		} else if m != first { // later releases make one key, in joule server init
			shell(t, "cp '%s/root/joule-recovery.key' '%s/root'", first.root, m.root)
		}
	}

	r.awaitAnswer("web")
	r.keepsTasks(before, "the upgrade")
	if hasVolumes {
		r.endWriter()
	}
	if hasRuns {
		r.wantEachRunOnce()
	}
	host.run(asCustomer+"joule deploy docker-archive:"+webImage+" --name fresh --port 8080", "")
	r.awaitAnswer("fresh")
	host.run("grep -l /usr/lib/joule/runc /var/lib/joule/tasks/*/*.json", "")
	first.await("joule status", `^Healthy`)
	first.run("joule operator snapshot verify before.backup", "")
	first.await("joule operator snapshot verify $(ls -t /var/lib/joule-server.backups/joule-s1-*.backup | head -1)", `settings +\d+ bytes`)
	last := servers[2]
	last.run("joule operator certs renew --days 1 --file /etc/joule/server/cert.pem --ca /etc/joule/server/joule-ca.pem --ca-key joule-ca-key.pem", "valid until")
	last.await("journalctl -u joule-server -o cat", "renewed a certificate")
	first.run("systemctl stop joule-server; joule audit /var/lib/joule-server", "")
	r.restoresAfterUpgrade()
}

// restoresAfterUpgrade loses all servers, and restores the first from a backup of the last, which never had a gateway.
func (r *region) restoresAfterUpgrade() {
	first, last := r.servers[0], r.servers[2]
	const newest = "$(ls -t /var/lib/joule-server.backups/joule-s3-*.backup | head -1)"
	last.await("joule operator snapshot verify "+newest, `settings +\d+ bytes`)
	last.run("cp "+newest+" /mnt/s3.backup; cp joule-recovery.key /mnt", "")
	shell(first.T, "cp '%s'/mnt/* '%s/mnt'", last.root, first.root)
	for _, m := range r.servers {
		m.run("apt-get purge -y -q joule-server; [ ! -e /etc/joule/gateway ]; rm -rf /var/lib/joule-* .config/joule .cache joule-ca* joule-recovery.key", "")
	}
	first.run(install, "")
	first.Log(first.run("joule server restore /mnt/s3.backup --recovery-key-file /mnt/joule-recovery.key --name s1 --address 10.77.0.1", ".*restored +.*"))
	first.await("joule gateway list", "connected")
	r.awaitAnswer("web")
	r.host.run(asCustomer+"joule deploy docker-archive:"+webImage+" --name restored --port 8080", "")
	r.awaitAnswer("restored")
}
