package overview

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

func TestAlertsNameStalledDisksAndFarServers(t *testing.T) {
	w := newWorld(t)
	w.peers = append(w.peers, cluster.Peer{Name: "s2", State: "follower", DiskStalled: 12 * time.Second, RoundTrip: 150 * time.Millisecond},
		cluster.Peer{Name: "s3", Healthy: true, RoundTrip: 302 * time.Millisecond})
	wantAlerts(t, must(w.o.OperatorAlerts(t.Context())),
		"CRITICAL disk_stalled: The disk of s2 has stalled for 12 seconds, so that server records nothing.",
		"WARNING server_far: A round trip from s1 to s3 takes 300ms, so commands and failovers are slow.")
}

func TestAStalledServerKnowsThatAnotherLeads(t *testing.T) {
	w := newWorld(t)
	w.peers = []cluster.Peer{{Name: "s1", State: "follower", DiskStalled: time.Minute}, {Name: "s2", State: "candidate"}}
	if w.o.ledByAnother() {
		t.Error("a candidate counts as the leader")
	}
	w.peers[1].State = "leader"
	if !w.o.ledByAnother() {
		t.Error("a stalled server would say that there is no leader")
	}
}

func TestAlertNamesAHostWithLongSlotLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.o.src.Now = time.Now // the witness's clock
		members := []witness.Member{{Lease: w.open(ledger.OpenLease{Host: "h1", Job: "web", Slots: 1})}}
		ask := func(term, length time.Duration) (texts []string) {
			for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(time.Second) {
				w.o.src.Witness.Heartbeat(w.l, 1, members, term)
			}
			var a alerts
			w.o.slowHostAlerts(&a)
			for _, alert := range a.list {
				texts = append(texts, alert.Text)
			}
			return texts
		}
		if got := ask(witness.TermLong, time.Minute); got != nil {
			t.Errorf("a supported slot lease: got %q", got)
		}
		if got := ask(witness.TermMax, 5*time.Second); got != nil {
			t.Errorf("a restart of hostd: got %q", got)
		}
		const want = "A failover from h1 takes over 3.0 s: its network is slow or loses packets, or it is overloaded."
		if got := ask(3*time.Second, time.Minute); len(got) != 1 || got[0] != want {
			t.Errorf("got %q, want %q", got, want)
		}
		if got := ask(time.Second, time.Second); got != nil {
			t.Errorf("the line is good again: got %q", got)
		}
	})
}
