// Package metrics shows a settlement server to Prometheus. Names have their
// base unit; counters end in _total. What is read is read when it is asked for,
// so that nothing here costs the paths that earn money.
package metrics

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/joulecloud/joule/raftstore"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/leader/failover"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/overview"
)

// Node is the replica behind the server.
type Node interface {
	Status() node.Status
	Counts() node.Counts
	Sums() (usd, joule int64)
}

// Log is the replicated log.
type Log interface{ Stats() raftstore.Stats }

// Cluster is this server among the others.
type Cluster interface{ Peers() []cluster.Peer }

// Sources are what is shown; all are required.
type Sources struct {
	Server, Version string
	Node            Node
	Log             Log
	Cluster         Cluster
	Sessions        func() int                       // hosts with a session here
	TurnedAway      func() map[string]uint64         // sessions that were refused, by why
	Moves           func() map[string]failover.Moved // slots that this server moved, by why
	CertNotAfter    func() time.Time                 // when the certificate between servers ends; zero: there is none
	RefusedLeases   func() map[string]uint64         // by why
	Figures         func() overview.Figures
	CustomerUse     func(context.Context) ([]*joulev1.CustomerUse, error) // may be nil
}

// Handler serves the metrics of one server.
func Handler(s Sources) http.Handler {
	r := prometheus.NewRegistry()
	r.MustRegister(&collector{s}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return promhttp.HandlerFor(r, promhttp.HandlerOpts{})
}

type collector struct{ s Sources }

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("joule_"+name, help, labels, nil)
}

var (
	descInfo        = desc("server_info", "Always 1; the labels identify this server.", "server", "version")
	descLeader      = desc("raft_leader", "1 if this server is the leader.")
	descTerm        = desc("raft_term", "The Raft term.")
	descLast        = desc("raft_last_index", "Newest entry of the replicated log on this server.")
	descCommit      = desc("raft_commit_index", "Newest entry that this server knows to be committed.")
	descApplied     = desc("raft_applied_index", "Newest entry that is applied on this server.")
	descSnapshot    = desc("raft_snapshot_index", "Newest entry in this server's newest snapshot.")
	descPending     = desc("raft_fsm_pending", "Batches that wait to be applied.")
	descContact     = desc("raft_leader_contact_seconds", "Time since the last contact with the leader; 0 on the leader, absent if there was none.")
	descPeerHealthy = desc("cluster_peer_healthy", "1 if a server is reachable, has a leader, keeps up and has the same history.", "peer", "id")
	descPeerVoter   = desc("cluster_peer_voter", "1 if a server is a voter.", "peer", "id")
	descPeerLag     = desc("cluster_peer_lag_entries", "Entries by which a server lags the most advanced server.", "peer", "id")
	descPeerContact = desc("cluster_peer_contact_seconds", "Time since this server's last contact with a server; absent if there was none.", "peer", "id")
	descCert        = desc("cluster_certificate_expiry_timestamp_seconds", "When this server's server-to-server certificate expires, Unix time.")
	descBlock       = desc("journal_blocks_total", "Blocks of the journal: applied batches of commands.")
	descVerified    = desc("journal_verified_block", "Last block of the journal's completed files that has been re-read and verified since this server started.")
	descEntries     = desc("journal_entries_total", "Entries of the journal: transfers and facts.")
	descCommands    = desc("node_commands_total", "Commands that this server accepted, by outcome.", "outcome")
	descRecords     = desc("node_usage_records_total", "Usage records that this server accepted and the ledger settled.")
	descForwarded   = desc("node_forwarded_batches_total", "Batches of commands that this server forwarded to the leader.")
	descWait        = desc("node_command_seconds_total", "Total time from submitting commands to applying them.")
	descLedgerTime  = desc("ledger_timestamp_seconds", "The ledger's time, Unix time.")
	descClockAhead  = desc("ledger_clock_ahead_seconds", "How far this machine's clock is ahead of the ledger's time; negative: behind.")
	descSum         = desc("ledger_balance_sum", "Sum of all balances in billionths of the currency; always 0.", "currency")
	descRate        = desc("ledger_rate_usd_per_joule", "The current exchange rate; absent until one is set.")
	descRateAge     = desc("ledger_rate_set_timestamp_seconds", "When the current exchange rate was set, Unix time.")
	descPaused      = desc("ledger_conversion_paused", "1 if conversion is paused, by reason: the newest rate is stale or doubtful.", "why")
	descAccrued     = desc("ledger_accrued_usd", "Charged to customers but not yet converted and paid to suppliers, because conversion is paused or the treasury lacks JOULE.")
	descTreasury    = desc("ledger_treasury_joule", "JOULE in the treasury, which suppliers are paid from.")
	descOffences    = desc("ledger_offences_total", "Offences that the ledger recorded: equivocation, lost hosts.")
	descFines       = desc("ledger_fines_total", "Fines that were proposed or issued.")
	descSessions    = desc("server_sessions", "Hosts that have a session with this server.")
	descTurnedAway  = desc("server_sessions_refused_total", "Host sessions that this server refused, by reason.", "why")
	descNoLease     = desc("server_leases_refused_total", "Leases that this server refused to enrolled hosts, by reason.", "why")
	descMoves       = desc("failover_moves_total", "Pool slots that this server moved to another member, by reason.", "why")
	descGap         = desc("failover_gap_seconds_total", "Total time from the old holder's last heartbeat until another member had the slot, by reason.", "why")
)

var descs = []*prometheus.Desc{descInfo, descLeader, descTerm, descLast, descCommit, descApplied, descSnapshot, descPending, descContact,
	descPeerHealthy, descPeerVoter, descPeerLag, descPeerContact, descCert, descBlock, descVerified, descEntries, descCommands, descRecords, descForwarded,
	descWait, descLedgerTime, descClockAhead, descSum, descRate, descRateAge, descPaused, descAccrued, descTreasury, descOffences, descFines, descSessions,
	descTurnedAway, descNoLease, descMoves, descGap}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range slices.Concat(descs, figureDescs, useDescs) {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	count := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, v, labels...)
	}
	gauge(descInfo, 1, c.s.Server, c.s.Version)
	st := c.s.Log.Stats()
	gauge(descLeader, truth(st.State == "Leader"))
	gauge(descTerm, float64(st.Term))
	gauge(descLast, float64(st.LastIndex))
	gauge(descCommit, float64(st.CommitIndex))
	gauge(descApplied, float64(st.AppliedIndex))
	gauge(descSnapshot, float64(st.SnapshotIndex))
	gauge(descPending, float64(st.FSMPending))
	if st.LastContact >= 0 {
		gauge(descContact, st.LastContact.Seconds())
	}
	for _, p := range c.s.Cluster.Peers() {
		gauge(descPeerHealthy, truth(p.Healthy), p.Name, p.ID)
		gauge(descPeerVoter, truth(p.Voter), p.Name, p.ID)
		gauge(descPeerLag, float64(p.Lag), p.Name, p.ID)
		if p.LastContact >= 0 {
			gauge(descPeerContact, p.LastContact.Seconds(), p.Name, p.ID)
		}
	}
	if t := c.s.CertNotAfter(); !t.IsZero() {
		gauge(descCert, float64(t.Unix()))
	}
	n := c.s.Node.Status()
	count(descBlock, float64(n.Block))
	count(descEntries, float64(n.Entries))
	gauge(descLedgerTime, float64(n.LedgerTime)/1e3)
	gauge(descClockAhead, n.ClockAhead.Seconds())
	usd, joule := c.s.Node.Sums()
	gauge(descSum, float64(usd), "USD")
	gauge(descSum, float64(joule), "JOULE")
	if n.Rates.InForce.ID != 0 {
		gauge(descRate, float64(n.Rates.InForce.NUSDPerJoule)/1e9)
		gauge(descRateAge, float64(n.Rates.InForce.Set)/1e3)
	}
	gauge(descPaused, truth(n.Rates.Paused == ledger.PauseStale), "stale")
	gauge(descPaused, truth(n.Rates.Paused == ledger.PauseDoubtful), "doubtful")
	gauge(descAccrued, float64(n.Rates.Accrued)/1e9)
	gauge(descTreasury, float64(n.Rates.Treasury)/1e9)
	count(descOffences, float64(n.Offences))
	count(descFines, float64(n.Fines))
	counts := c.s.Node.Counts()
	count(descCommands, float64(counts.Applied), "applied")
	count(descCommands, float64(counts.Refused), "refused")
	count(descCommands, float64(counts.Failed), "failed")
	count(descRecords, float64(counts.Records))
	gauge(descVerified, float64(counts.Verified))
	count(descForwarded, float64(counts.Forwarded))
	count(descWait, counts.Waited.Seconds())
	gauge(descSessions, float64(c.s.Sessions()))
	for why, n := range c.s.TurnedAway() {
		count(descTurnedAway, float64(n), why)
	}
	for why, n := range c.s.RefusedLeases() {
		count(descNoLease, float64(n), why)
	}
	collectFigures(c.s.Figures(), gauge)
	c.collectUse(gauge)
	for why, n := range c.s.Moves() {
		count(descMoves, float64(n.Times), why)
		count(descGap, n.Gap.Seconds(), why)
	}
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
