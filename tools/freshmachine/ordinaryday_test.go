package freshmachine

import (
	"fmt"
	"time"
)

// slowestMax is the longest that a request may take through an orderly event. A host that doesn't hand
// over costs 10 s, and a dead connection 6 s.
const slowestMax = 4 * time.Second

// outlastsOrdinaryDays puts the host that serves the app through what its owner does to a machine.
func (r *region) outlastsOrdinaryDays() {
	other := r.otherHost
	r.through("a shutdown", func() {
		began := time.Now()
		other.shutDown()
		other.Logf("the shutdown took %v", time.Since(began).Round(100*time.Millisecond))
		r.servers[0].run("joule lease list --open >leases; ! grep "+r.otherName+" leases", "")
		r.host.await(asCustomer+"joule status", "web would go down with one host")
		other.boot()
	})
	r.through(newAddress, func() {
		before := r.tasks()
		shell(other.T, `ip -n %[2]s addr del %[1]s/24 dev eth0; sleep 2
			ip -n %[2]s addr add 10.77.0.99/24 dev eth0; ip -n %[2]s route add default via 10.77.0.254`, other.ip, other.name)
		other.ip = "10.77.0.99"
		time.Sleep(12 * time.Second) // after 10 s, a host that hasn't connected again loses its work
		r.keepsTasks(before, "the new address")
	})
	r.through("an upgrade of the package", func() {
		before := r.tasks()
		other.run("dpkg -i ./joule-*.deb", "")
		other.await("joule doctor", "this host is ready")
		r.keepsTasks(before, "the upgrade")
	})
	r.through("sleep", func() {
		// This unit stands where systemd-suspend.service does, which would suspend the real machine.
		other.run(`systemd-run --wait --pipe -p Requires=sleep.target -p After=sleep.target sh -c '! `+findProcesses("web")+`'`, "")
	})
}

// outlastsPurge removes the package from the host that serves the app, and then from a host whose hostd is stopped.
func (r *region) outlastsPurge() {
	r.serveFromOtherHost()
	r.failedRequests("the time before the purge")
	blame := r.blame("the purge")
	r.purge(r.otherHost, r.otherName)
	r.wantUndisturbed("the purge", blame)

	name := r.host.run("grep '^host' /etc/joule/hostd.hcl", `debian[-\w]*`)
	r.host.run("systemctl stop joule-hostd", "")
	r.purge(r.host, name)
}

// purge checks that nothing of Joule is left on a host.
func (r *region) purge(host *machine, name string) {
	host.Helper()
	host.run("apt-get purge -y -q joule-host", "joule host retire "+name)
	host.run("! "+findProcesses("(web|postgres|joule|nomad).*")+` && ! ls -d /etc/joule && ! ls -d /var/lib/joule* && ! grep joule /proc/mounts`, "")
	r.servers[0].run("joule lease list --open >leases; ! grep -F '"+name+" ' leases", "")
}

// through checks that an event on the serving host costs users and the supplier nothing, and that the app spreads out again.
func (r *region) through(event string, happen func()) {
	r.serveFromOtherHost()
	r.failedRequests("the time before " + event)
	blame := r.blame(event)
	happen()
	began := time.Now()
	r.awaitSpread()
	r.host.Logf("after %s, the app is on both hosts within %v", event, time.Since(began).Round(time.Second))
	r.wantUndisturbed(event, blame)
	r.keepsWriting(event)
}

func (r *region) wantUndisturbed(event, blameBefore string) {
	r.host.Helper()
	time.Sleep(13 * time.Second) // the leader records a fault after 10 s
	slowest, _ := time.ParseDuration(r.host.run("cut -d' ' -f2 requests | sort -n | tail -1", `\d+`) + "us")
	r.host.Logf("through %s, the slowest request took %v", event, slowest.Round(time.Millisecond))
	if r.failedRequests(event) > 0 || slowest > slowestMax {
		r.host.Errorf("%s has reached the app's users", event)
	}
	if now := r.blame(event); now != blameBefore {
		r.host.Errorf("%s has cost the supplier a fault: got\n%s\nafter\n%s", event, now, blameBefore)
	}
}

const newAddress = "a new address"

// blame returns the offences in the ledger, the reliability of the supplier's host, which each fault lowers, and the
// slots that a host has lost by its silence. A new address comes without notice, so only it may cost a slot.
func (r *region) blame(event string) string {
	all := r.servers[0].run("joule fine offences --output json", ".+")
	all += r.servers[0].run("joule market --supplier other-lab", `reliability \d+%`)
	if event == newAddress {
		return all
	}
	for _, m := range r.servers {
		all += m.run("journalctl -u joule-server -o cat | grep -E 'new holder.*fault.{1,3}supplier' || :", ".*")
	}
	return all
}

const poolStatus = asCustomer + "joule pool status web.web"

// awaitSpread waits until the app has one ready task on each host, and no third one that a drill could choose.
// That can take a pause of a minute, and two looks of the leader.
func (r *region) awaitSpread() {
	r.host.Helper()
	r.servers[0].await("joule host list | grep -w "+r.otherName+" | grep -c 'no:'", "^0")
	hosts := asCustomer + `joule lease list --open | grep ' web/' | grep -oE 'debian[-a-z0-9]*' | sort | uniq -u | wc -l`
	r.host.awaitWithin(4*time.Minute, hosts, "^2")
	r.host.await(poolStatus, "1 of 1 standby ready")
}

func (r *region) serveFromOtherHost() {
	r.host.Helper()
	r.awaitSpread()
	serves := fmt.Sprintf(`%s | grep -E '^L[0-9]+ +active.* %s '`, poolStatus, r.otherName)
	if _, err := r.host.try(serves); err != nil {
		r.host.run(asCustomer+"joule pool drill web.web", "")
	}
	r.host.await(poolStatus, `(?m)^L\d+ +active[^\n]* `+r.otherName+" ")
	r.host.await(poolStatus, "1 of 1 standby ready")
}
