package e2e

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// A host that hangs between two commits is paid up to its last checkpoint, even if the leader
// dies with it.
func TestU9_HungHostIsPaidToItsLastCheckpoint(t *testing.T) {
	besideOthers(t)
	f := ownCluster(t, devcluster.Config{Servers: 3, Hosts: devcluster.TwoHosts()})
	host := f.cluster.Hosts[0]
	spec := sleepFor(5 * time.Minute)
	spec.host = host.Name
	_, alloc := f.submit(t, spec)
	lease := f.running(t, alloc)

	// advance waits for a commit whose record is at least that many checkpoints after the last one seen.
	advance := func(checkpoints uint64) {
		t.Helper()
		eventually(t, nomadWait, "a commit", func() error {
			var latest *joulev1.Lease
			for _, l := range f.leases(t, alloc) {
				latest = l
			}
			if latest == nil {
				return fmt.Errorf("no lease for allocation %s", alloc)
			}
			step := latest.LastSeq - lease.LastSeq
			lease = latest
			if step < checkpoints {
				return fmt.Errorf("record %d is %d after the last one seen", latest.LastSeq, step)
			}
			return nil
		})
	}
	advance(4)
	committed := time.Duration(lease.Billed.WallMs) * time.Millisecond
	const sinceCommit = 6500 * time.Millisecond
	time.Sleep(sinceCommit)
	hostd := hostdPid(t, host)
	kill(t, hostd, syscall.SIGSTOP)
	defer kill(t, hostd, syscall.SIGCONT)
	succeed(t, f.leader(t).Kill())

	advance(1)
	unpaid := committed + sinceCommit - time.Duration(lease.Billed.WallMs)*time.Millisecond
	t.Logf("about %v are unpaid", unpaid)
	const unpaidMax = 4 * time.Second // a busy machine may delay the last checkpoint
	if unpaid > unpaidMax {
		t.Errorf("%v are unpaid, want at most %v", unpaid, unpaidMax)
	}
}
