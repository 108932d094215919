package servertorture

import (
	"context"
	cryptorand "crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/raftstore"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/tools/longtest"
)

// Hosts run tasks all the time. Meanwhile the servers lose the newest part of their history, in
// which tasks started and ended, a slot moved and a withdrawal was paid.
func TestTortureRestoreUnderLoad(t *testing.T) {
	f := newFixture(t)
	file := filepath.Join(f.dir, "backup")
	f.loseHistory(func() { f.joule(0, "operator", "snapshot", "save", file) }, func() string {
		f.wipe(0, 1, 2)
		return f.joule(1, "operator", "snapshot", "restore", file, "--yes")
	})
}

func TestTortureRecoverUnderLoad(t *testing.T) {
	f := newFixture(t)
	f.loseHistory(func() { f.s.kill(0) }, func() string {
		f.s.kill(1)
		f.s.kill(2)
		said := f.joule(0, "operator", "raft", "recover", "--config", f.s.conf(0), "--yes")
		f.must(f.s.start(0))
		f.wipe(1, 2)
		return said
	})
}

// A backup with 100 MB of history is restored over links of 16 Mbit/s, which takes the followers
// longer than the leader's watchdog would wait. The usual run has 4 MB, which outlast the leader's lease.
func TestTortureRestoreOverASlowLink(t *testing.T) {
	f := newFixture(t)
	file := filepath.Join(f.dir, "backup")
	deposits := f.writeLongBackup(file, longtest.Size[int64](4<<20, 100<<20))
	f.wipe(0, 1, 2)
	for i := range serverCount {
		f.must(run(f.lan.in(i, "tc", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", "16mbit", "burst", "64k", "latency", "200ms")...))
	}
	began := time.Now()
	f.joule((f.leader(t.Context())+1)%serverCount, "operator", "snapshot", "restore", file, "--yes")
	t.Logf("%d deposits were restored in %s", deposits, time.Since(began).Round(time.Second))
	f.until("every server has caught up", func() bool { return f.allVote(t.Context()) })
	f.same(t.Context(), &load{sum: map[string]int64{namespace: deposits}})
	for i := range serverCount {
		f.must(f.s.died(i))
	}
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) until(what string, done func() bool) {
	f.t.Helper()
	testkit.Until(f.t, patience, what, done)
}

// joule runs the command line beside a server, and returns what it printed.
func (f *fixture) joule(server int, args ...string) string {
	f.t.Helper()
	args = f.lan.in(server, append([]string{f.s.binary, "--timeout", "1m"}, args...)...)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = []string{"HOME=" + f.dir, "JOULE_ADDR=http://" + apiAddr}
	out, err := cmd.CombinedOutput()
	if err != nil {
		f.t.Fatalf("%s: %v\n%s", args, err, out)
	}
	return string(out)
}

// wipe starts servers again with empty disks, and waits until all have their votes.
func (f *fixture) wipe(servers ...int) {
	for _, i := range servers {
		f.s.kill(i)
	}
	for _, i := range servers {
		f.must(errors.Join(empty(f.s.data(i)), f.s.start(i)))
	}
	f.until("every server has a vote", func() bool { return f.allVote(f.t.Context()) })
}

// writeLongBackup writes a backup whose journal has so many bytes, of deposits of 1 nUSD. A node
// in this process makes them much faster than calls to a server would.
func (f *fixture) writeLongBackup(path string, bytes int64) (deposits int64) {
	cfg := node.Config{Raft: raftstore.Default(), DataDir: f.t.TempDir()}
	cfg.Raft.ID, cfg.Raft.Bootstrap, cfg.Raft.Fatal = "old", []raftstore.Peer{{ID: "old"}}, func(err error) { f.t.Error(err) }
	n, err := node.Open(cfg, slog.New(slog.DiscardHandler))
	f.must(err)
	defer func() { f.must(n.Close()) }()
	f.must(n.WaitLeader(f.t.Context()))
	submit := func(cmd ledger.Command) {
		res, err := n.Submit(f.t.Context(), ledger.Envelope{Key: cryptorand.Text(), Command: cmd})
		if err := errors.Join(err, res.Err()); err != nil {
			f.t.Error(err)
		}
	}
	submit(&ledger.CreateCustomer{Name: namespace, Namespace: namespace, PayIn: ledger.USD})
	const together = 2000
	for ; journalBytes(cfg.DataDir) < bytes && !f.t.Failed(); deposits += together {
		var wg sync.WaitGroup
		for range together {
			ref := cryptorand.Text() + cryptorand.Text() + cryptorand.Text() + cryptorand.Text() // hardly compresses
			wg.Go(func() { submit(&ledger.Deposit{Customer: namespace, Currency: ledger.USD, Amount: 1, Ref: ref}) })
		}
		wg.Wait()
	}
	file, err := os.Create(path)
	f.must(err)
	f.must(errors.Join(n.Backup(f.t.Context(), file, backup.Meta{Server: "old"}), file.Close()))
	return deposits
}

// journalBytes is the size of the blocks in a data directory.
func journalBytes(dir string) (size int64) {
	files, _ := filepath.Glob(filepath.Join(dir, "journal", "*.jl"))
	for _, file := range files {
		if info, err := os.Stat(file); err == nil {
			size += info.Size()
		}
	}
	return size
}

// ask repeats a call on any server until it is answered.
func ask[Req, Resp any](f *fixture, method func(joulev1connect.SettlementServiceClient, context.Context, *Req) (*Resp, error), req *Req) (resp *Resp) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), patience)
	defer cancel()
	ld := f.newLoad(0)
	if !ld.call(ctx, rand.New(rand.NewPCG(f.seed, f.asked.Add(1))), "", func(ctx context.Context, api joulev1connect.SettlementServiceClient, _ string) (err error) {
		resp, err = method(api, ctx, req)
		return err
	}) {
		f.t.Fatalf("%T: %v", req, ld.faults)
	}
	return resp
}

type client = joulev1connect.SettlementServiceClient

func (f *fixture) requestPayout(key string) uint32 {
	return ask(f, client.RequestWithdrawal, &joulev1.RequestWithdrawalRequest{Key: key, Party: joulev1.Party_PARTY_CUSTOMER, Name: namespace,
		Currency: joulev1.Currency_CURRENCY_USD, Amount: dollar, To: "iban"}).Withdrawal.Id
}

// loseHistory calls keep, makes history under load, and calls lose, which must bring the servers
// back to where they were at keep and return what the operator was told.
func (f *fixture) loseHistory(keep func(), lose func() string) {
	ctx, stop := context.WithCancel(f.t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	var hosts []*runningHost
	for i, name := range []string{"first", "second"} {
		h, err := newRunningHost(ctx, f.newLoad(0), f.dir, name, f.allocs, f.urls)
		f.must(err)
		hosts = append(hosts, h)
		running.Go(func() { h.run(ctx, f.seed+uint64(i)) })
		f.until("the member of "+name+" has started", func() bool { return h.member().lease != 0 })
	}
	successor := hosts[1]
	paid := f.requestPayout("paid")
	f.until("the standby is ready", func() bool { return ask(f, client.GetPool, &joulev1.GetPoolRequest{Job: "job"}).Pool.Ready == 1 })

	keep()
	f.until("the standby has the slot", func() bool {
		pool := ask(f, client.GetPool, &joulev1.GetPoolRequest{Job: "job"})
		if slices.ContainsFunc(pool.Members, func(m *joulev1.PoolMember) bool { return m.Host == successor.name && m.Slot != 0 }) {
			return true
		}
		// A leader that was just elected may refuse.
		_, _ = f.s.api(1).MoveSlot(ctx, &joulev1.MoveSlotRequest{Customer: namespace, Job: "job", ToLease: uint64(successor.member().lease)})
		return false
	})
	ask(f, client.ConfirmWithdrawal, &joulev1.ConfirmWithdrawalRequest{Key: "confirm", WithdrawalId: paid, Ref: "tx"})
	lostPayout, tasks := f.requestPayout("lost"), successor.granted()
	f.until("more tasks have come and gone", func() bool {
		return len(successor.granted()) >= len(tasks)+2*tasksPerHost && successor.member().epoch != 0
	})
	lostEpoch := successor.member().epoch

	if said := lose(); !strings.Contains(said, "Payouts are on hold") {
		f.t.Errorf("the operator is told:\n%s", said)
	}
	recovered := time.Now()
	f.until("the member that ran has the slot again", func() bool { return successor.member().epoch > lostEpoch })
	tasks = successor.granted()
	f.until("new tasks start", func() bool { return len(successor.granted()) > len(tasks) })
	f.t.Logf("the pool and new tasks went on after %s", time.Since(recovered).Round(100*time.Millisecond))
	f.checkPayouts(paid, lostPayout)

	for _, h := range hosts {
		h.end()
	}
	f.until("every lease is closed", func() bool {
		return len(ask(f, client.ListLeases, &joulev1.ListLeasesRequest{OpenOnly: true}).Leases) == 0
	})
	f.t.Logf("every lease was closed after %s", time.Since(recovered).Round(100*time.Millisecond))
	f.checkLeases(hosts)
	stop()
	f.same(f.t.Context(), &load{})
	for i := range serverCount {
		f.must(f.s.died(i))
		f.s.kill(i)
	}
	f.audit()
}

func (f *fixture) checkPayouts(paid, lost uint32) {
	f.until("the claim of a withdrawal that was paid is refused", func() bool { // there may be no leader just now
		_, err := f.s.api(0).ClaimWithdrawal(f.t.Context(), &joulev1.ClaimWithdrawalRequest{Key: "again", WithdrawalId: paid})
		if err == nil {
			f.t.Fatal("a withdrawal that was paid is claimed again")
		}
		return strings.Contains(err.Error(), "on hold")
	})
	if said := f.joule(0, "status"); !strings.Contains(said, "Payouts are on hold") {
		f.t.Errorf("the status is:\n%s", said)
	}
	f.joule(0, "withdraw", "confirm", fmt.Sprint(paid), "--ref", "tx")
	f.joule(0, "operator", "recovery", "confirm", "--why", "asked the bank")
	next := f.requestPayout("next")
	list := ask(f, client.ListWithdrawals, &joulev1.ListWithdrawalsRequest{}).Withdrawals
	if next <= lost || len(list) != 2 || list[0].Id != paid || list[1].Id != next {
		f.t.Errorf("withdrawal %d was lost, and the next is %d; the list is %v", lost, next, list)
	}
}

// checkLeases checks that each number was granted once, and that the ledger has it for that task.
func (f *fixture) checkLeases(hosts []*runningHost) {
	allocs := map[uint64]string{}
	for _, h := range hosts {
		for _, t := range h.granted() {
			if other, used := allocs[uint64(t.lease)]; used {
				f.t.Errorf("L%d was granted to %s and to %s", t.lease, other, t.alloc)
			}
			allocs[uint64(t.lease)] = t.alloc
		}
	}
	leases := ask(f, client.ListLeases, &joulev1.ListLeasesRequest{PageSize: 10_000}).Leases
	for _, l := range leases {
		// The answer to a request may have been lost with its server.
		if alloc, ok := allocs[l.Id]; ok && alloc != l.AllocId || l.Reason != "finished" {
			f.t.Errorf("L%d was granted to %s, and the ledger has %v", l.Id, alloc, l)
		}
	}
	member := hosts[1].member()
	i := slices.IndexFunc(leases, func(l *joulev1.Lease) bool { return l.Id == uint64(member.lease) })
	if i < 0 || leases[i].Billed.GetWallMs() == 0 {
		f.t.Errorf("the member L%d wasn't paid for its slot", member.lease)
	}
	if len(leases) >= len(allocs)+len(hosts)*tasksPerHost || len(leases) < tasksPerHost {
		f.t.Errorf("the ledger has %d of %d leases", len(leases), len(allocs))
	}
}
