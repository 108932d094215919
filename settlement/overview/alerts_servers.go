package overview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/vitals"
)

// jobs/prometheus/joule.rules.yml has the same thresholds.
const (
	certificateWarning = 14 * day
	clockWarning       = 10 * time.Second
	diskWarningDays    = 14
	diskWarningBytes   = 20 << 30 // and less than a tenth of the disk
	diskCriticalBytes  = 1 << 30
	noBackupsAfter     = 6 * time.Hour // since the server's start
)

// serverAlerts adds what is wrong between the servers, and returns a summary of them.
func (o *Overview) serverAlerts(a *alerts) (summary string) {
	servers, st := about("servers"), o.src.Node.Status()
	led := st.Leader || st.LeaderAddr != "" || o.ledByAnother()
	if !led {
		a.add("no_leader", critical, servers, "The servers have no leader, so nothing is recorded and no new task starts.",
			"Start the missing servers: `joule operator raft peers` names them. If a majority is permanently lost, see `joule operator raft recover --help`.")
	} else if st.ClockAhead.Abs() > clockWarning {
		a.add("clock_off", warning, servers, "The clock of "+o.src.Server+" is "+durations.Rough(st.ClockAhead.Abs())+" off the ledger's time.",
			"Check the time service of each server. If this clock is right, see `trust_clock` in server.hcl.")
	}
	if o.src.Cluster == nil {
		return ""
	}
	peers, healthy := o.src.Cluster.Peers(), 0
	for _, p := range peers {
		o.farServerAlert(a, &p)
		switch name := cmp.Or(p.Name, p.Address); {
		case p.Healthy:
			healthy++
		case p.Diverged:
			a.add("server_diverged", critical, servers, "The ledger of "+name+" differs from the ledger of "+o.src.Server+".",
				"The server that differs from the majority stops automatically. Move its data_dir away, keep it for `joule audit`, and start the server with an empty data_dir.")
		case p.Unreachable():
			a.add("server_unreachable", critical, servers, "Server "+name+" doesn't answer.",
				"Start it again. If it is lost, add a new one and run `joule operator raft remove-peer "+name+"`.")
		case p.DiskStalled > 0:
			a.add("disk_stalled", critical, servers, "The disk of "+name+" has stalled for "+durations.Rough(p.DiskStalled)+", so that server records nothing.",
				"Check the disk of its data_dir, and the kernel's log. The server catches up automatically when the disk responds again.")
		case led:
			a.add("server_behind", warning, servers, "Server "+name+" is lagging: "+phrase(p.Problem)+".", "This is normal just after a start. If it persists, check the server's disk and network.")
		}
	}
	backsUp := func(p cluster.Peer) bool { return p.BacksUp || !p.Healthy } // or is unknown
	if o.src.Now().Sub(o.began) > noBackupsAfter && !slices.ContainsFunc(peers, backsUp) {
		a.add("no_backups", warning, servers, "No server makes backups.", "Run `joule server protect` on each server, or add a `backup` block to its server.hcl.")
	}
	if len(peers) == 1 {
		return "1 settlement server."
	}
	return fmt.Sprintf("%d of %d servers healthy.", healthy, len(peers))
}

// ledByAnother reports whether this server's disk has stalled and another server says that it
// leads. A stalled server doesn't learn of the election from the log.
func (o *Overview) ledByAnother() bool {
	if o.src.Cluster == nil {
		return false
	}
	peers := o.src.Cluster.Peers()
	stalled := slices.ContainsFunc(peers, func(p cluster.Peer) bool { return p.Name == o.src.Server && p.DiskStalled > 0 })
	return stalled && slices.ContainsFunc(peers, func(p cluster.Peer) bool { return p.State == "leader" })
}

var certificateNames = map[string]string{
	"cert_file":       "The API's certificate",
	"raft_cert_file":  "The server-to-server certificate",
	"raft_ca_file":    "The servers' CA certificate",
	"nomad_cert_file": "The certificate for Nomad",
	"nomad_ca_file":   "Nomad's CA certificate",

	"nomad_clients.cert_file": "The hosts' certificate for Nomad",
	"nomad_clients.ca_file":   "The CA certificate with which hosts verify Nomad",
}

// machineAlerts adds what runs out on this server's own machine.
func (o *Overview) machineAlerts(a *alerts) {
	v, now, name, servers := o.src.Vitals(), o.src.Now(), o.src.Server, about("servers")
	for _, c := range v.Certificates {
		what, advice := certificateNames[c.Key]+" on "+name, "Renew it on each server, in the file that `"+c.Key+"` names. Nothing has to restart."
		if c.Key == "raft_cert_file" {
			advice = "With `raft_ca_key_file` (see `joule server protect`), the server renews it itself, or logs why it can't. Otherwise run `joule operator certs renew`."
		} else if strings.HasPrefix(c.Key, "nomad_clients.") {
			advice = "Renew it on each server, in the file that `" + c.Key + "` names. Then every supplier must run `joule join` on each host."
		}
		if left := c.NotAfter.Sub(now); left <= 0 {
			a.add("certificate_ends", critical, servers, what+" has expired.", advice)
		} else if left < certificateWarning {
			a.add("certificate_ends", warning, servers, what+" expires in "+durations.Rough(left)+".", advice)
		}
	}
	if v.Disk != nil {
		diskAlert(a, name, v.Disk)
	}
	if v.HistoryErr != nil {
		a.add("history_failed", warning, servers, "Storing the old history of "+name+" fails: "+phrase(v.HistoryErr.Error())+".",
			"Check the `history` block in its server.hcl, and the directory or bucket that it names.")
	}
	const backupAdvice = "Check the `backup` block in its server.hcl. Meanwhile, run `joule operator snapshot save FILE`."
	switch b := v.Backups; {
	case b == nil:
	case b.Err != nil:
		a.add("backup_failed", warning, servers, "The last backup of "+name+" failed: "+phrase(b.Err.Error())+".", backupAdvice)
	case !b.Last.IsZero() && now.Sub(b.Last) > 2*b.Every:
		a.add("backup_old", warning, servers, "The newest backup of "+name+" is "+durations.Rough(now.Sub(b.Last))+" old.", backupAdvice)
	}
}

func diskAlert(a *alerts, server string, d *vitals.Disk) {
	const advice = "Enlarge the disk of its data_dir: a server stops when the disk is full. Delete nothing in data_dir."
	text := fmt.Sprintf("The disk of %s has %.1f of %.0f GiB free", server, float64(d.Free)/(1<<30), float64(d.Size)/(1<<30))
	if d.NextBackup > 0 {
		text += fmt.Sprintf(" (its next backup needs %.1f GiB)", float64(d.NextBackup)/(1<<30))
	}
	spare := d.Free - min(d.Free, d.NextBackup)
	switch {
	case spare < diskCriticalBytes:
		a.add("disk_low", critical, about("servers"), text+".", advice)
	case d.DaysLeft > 0 && d.DaysLeft < diskWarningDays:
		a.add("disk_low", warning, about("servers"), text+", and will be full in "+durations.Rough(time.Duration(d.DaysLeft*float64(day)))+" at this rate.", advice)
	case spare < min(d.Size/10, diskWarningBytes):
		a.add("disk_low", warning, about("servers"), text+".", advice)
	}
}
