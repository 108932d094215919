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

	// Once a commit skips three checkpoints, the host is making provisional records.
	eventually(t, nomadWait, "commit of a fourth checkpoint", func() error {
		latest, err := f.onlyLease(t, alloc)
		if err != nil {
			return err
		}
		step := latest.LastSeq - lease.LastSeq
		lease = latest
		if step < 4 {
			return fmt.Errorf("record %d is %d after the last one seen", latest.LastSeq, step)
		}
		return nil
	})
	const sinceCommit = 6500 * time.Millisecond
	ran := time.Duration(lease.Billed.WallMs)*time.Millisecond + sinceCommit
	time.Sleep(sinceCommit)
	hostd := hostdPid(t, host)
	kill(t, hostd, syscall.SIGSTOP)
	defer kill(t, hostd, syscall.SIGCONT)
	f.killLeader(t)

	const unpaidMax = 4 * time.Second // a busy machine may delay the last checkpoint
	eventually(t, nomadWait, "pay up to the last checkpoint", func() error {
		latest, err := f.onlyLease(t, alloc)
		if err != nil {
			return err
		}
		unpaid := ran - time.Duration(latest.Billed.WallMs)*time.Millisecond
		if unpaid > unpaidMax {
			return fmt.Errorf("%v are unpaid, want at most %v", unpaid, unpaidMax)
		}
		return nil
	})
}

func (f *fixture) onlyLease(t *testing.T, alloc string) (*joulev1.Lease, error) {
	t.Helper()
	leases := f.leases(t, alloc)
	if len(leases) != 1 {
		return nil, fmt.Errorf("allocation %s has %d leases, want 1", alloc, len(leases))
	}
	return leases[0], nil
}
