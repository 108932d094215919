package sim

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/joulecloud/joule/raftstore/faultfs"
	"github.com/joulecloud/joule/settlement/audit"
	"github.com/joulecloud/joule/settlement/backup/schedule"
	"github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/report"
)

var (
	soakOut   = flag.String("soak", "", "run the soak, and write its samples into this directory")
	soakDays  = flag.Int("days", 31, "of the soak")
	soakTasks = flag.Int("tasks", 2, "long tasks of the soak, each on a host of its own")

	soakLength = flag.Duration("length", 0, "of each of those tasks; 0: 20 to 40 days")
	soakLeases = flag.Int("leases", 10_000, "a day, in a soak of 70 days or more")
)

const (
	day         = 24 * time.Hour
	soakRound   = 6 * time.Hour // between two samples
	soakKeep    = 2 * day
	soakSegment = 128 << 10 // for each task, so that some files fill every day
)

// soak is three servers that live for weeks. Their journals, archive and reports are real files;
// Raft's log and snapshots are on the simulated disks.
type soak struct {
	*cluster
	t       *testing.T
	archive schedule.Dir
	began   time.Time
	samples []sample
	notary  *daemon.Notary // of the first server

	keysMu sync.Mutex
	keys   int
}

// TestSoak is `make soak`. Raft, ledger, journal, archive, report index and the first server's notary are real.
// Hosts and network are simulated, and the API, sessions, pools and leader duties don't run.
// Journal files are small and aren't fsynced, and Raft's
// timeouts are minutes. Leaders are isolated, servers restart and are replaced, and hosts are lost. The test fails if the
// final audit finds an error, or if heap, goroutines, open files, journal or log grow by a quarter.
func TestSoak(t *testing.T) {
	if *soakOut == "" || *soakDays >= settledDay {
		t.Skip("takes minutes: make soak, with fewer than 70 days")
	}
	if *soakDays < 1 || *soakTasks < 1 {
		t.Fatalf("-days, -tasks: want at least 1, got %d and %d", *soakDays, *soakTasks)
	}
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(15 * day) // a bubble begins on 1 January: the month is to end half-way
		s := &soak{cluster: newCluster(t, 1, 3, t.TempDir(), slog.New(slog.DiscardHandler)), t: t, archive: schedule.Dir{Path: t.TempDir()}, began: time.Now()}
		s.must(os.MkdirAll(*soakOut, 0o755))
		s.tune = s.configure
		for _, server := range s.servers {
			server.bringUp()
		}
		s.startNotary()
		s.openForBusiness()
		ctx, stop := context.WithCancel(t.Context())
		var hosts sync.WaitGroup
		shortest, longest := cmp.Or(*soakLength, 20*day), cmp.Or(*soakLength, 40*day)
		for i := range *soakTasks {
			h := s.enroll(i + 1)
			hosts.Go(func() { h.work(ctx, shortest, longest, 0) })
		}
		batch := s.enroll(*soakTasks + 1)
		hosts.Go(func() { batch.work(ctx, 2*time.Second, 10*time.Second, time.Hour) })

		for round := 1; round <= *soakDays*int(day/soakRound) && !t.Failed(); round++ {
			time.Sleep(time.Until(s.began.Add(time.Duration(round) * soakRound)))
			s.measure()
			s.disturb(round)
			s.keepBooks()
		}
		s.profileHeap()
		stop()
		hosts.Wait()
		s.submit(&ledger.Tick{})
		time.Sleep(10 * time.Minute) // for the first server to apply it
		s.must(verifyReceipts(t.Context(), s.notary, "lease L1", "lease L2"))
		s.closeAndAudit()
		s.publish()
	})
}

// must fails the soak, which ends after the round.
func (s *soak) must(errs ...error) bool {
	s.t.Helper()
	err := errors.Join(errs...)
	if err != nil {
		s.t.Errorf("after %s: %v", time.Since(s.began), err)
	}
	return err == nil
}

func (s *soak) dataDir(of *server) string    { return filepath.Join(s.dir, of.raftID()) }
func (s *soak) journalDir(of *server) string { return filepath.Join(s.dataDir(of), "journal") }

// upgraded says whether a server that starts now has an archive, and hosts make compact records.
func (s *soak) upgraded() bool { return time.Since(s.began) >= day }

// configure slows Raft's timers, since idle heartbeats would take nearly all the processor time.
func (s *soak) configure(of *server, cfg *node.Config) {
	r := &cfg.Raft
	r.HeartbeatTimeout, r.ElectionTimeout, r.LeaderLeaseTimeout, r.CommitTimeout = 3*time.Minute, 3*time.Minute, 3*time.Minute, time.Minute
	r.SnapshotInterval, r.SnapshotThreshold, r.TrailingLogs = 10*time.Minute, 512, 256
	cfg.DataDir, cfg.JournalFS, cfg.Peers, cfg.VerifyAfter = s.dataDir(of), unsyncedFS{journal.OS}, soakPeers{s}, 0
	cfg.StateHashInterval = time.Hour
	cfg.History = node.History{SegmentBytes: int64(*soakTasks) * soakSegment, PackEvery: 10 * time.Minute}
	if s.upgraded() {
		cfg.History.Archive, cfg.History.Keep = s.archive, soakKeep
	}
}

func (s *soak) startNotary() {
	n, _ := s.servers[0].live()
	var err error
	s.notary, err = daemon.StartNotary(s.t.Context(), s.dataDir(s.servers[0]), n, time.Hour, s.log)
	if err != nil {
		s.t.Fatal(err)
	}
}

// leader waits for one.
func (s *soak) leader() (*server, *node.Node) {
	for since := time.Now(); time.Since(since) < day; time.Sleep(10 * time.Second) {
		for _, server := range s.servers {
			if n, _ := server.live(); n != nil && n.Store().IsLeader() {
				return server, n
			}
		}
	}
	panic("no server has led for a day")
}

// submit repeats a command until a leader answers.
func (s *soak) submit(cmd ledger.Command) ledger.Result {
	env := ledger.Envelope{Command: cmd}
	if ledgertest.Keyed(cmd) {
		s.keysMu.Lock()
		s.keys++
		env.Key = fmt.Sprint(s.keys)
		s.keysMu.Unlock()
	}
	for ; ; time.Sleep(10 * time.Second) {
		_, n := s.leader()
		ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
		res, err := n.Submit(ctx, env)
		if cancel(); err == nil {
			s.must(res.Err())
			return res
		}
	}
}

// disturb spares the first server all but cuts after the first upgrade: a restart would hide its leaks.
func (s *soak) disturb(round int) {
	victim := s.servers[1+s.rng.n(2)]
	switch {
	case round == 4:
		for _, server := range s.servers {
			s.restart(server, time.Minute)
		}
		s.submit(&ledger.ReviseRules{})
		s.count("rolling upgrades")
	case round%40 == 20:
		s.replace(victim)
	case round%8 == 2:
		s.restart(victim, s.rng.between(time.Minute, 4*time.Hour))
	case round%8 == 6:
		leader, _ := s.leader()
		for _, other := range s.servers {
			s.net.setCut(raft.ServerAddress(leader.id), raft.ServerAddress(other.id))
			s.net.setCut(raft.ServerAddress(other.id), raft.ServerAddress(leader.id))
		}
		time.Sleep(20 * time.Minute)
		s.net.heal()
		s.count("leaders cut off")
	}
	time.Sleep(20 * time.Minute)
}

// stop closes a server, then takes the power from its log's disk.
func (s *soak) stop(victim *server) {
	if victim == s.servers[0] {
		s.notary.Stop()
	}
	victim.mu.Lock()
	n := victim.node
	victim.node = nil
	victim.mu.Unlock()
	s.must(n.Close())
	victim.crash(faultfs.KeptNothing)
}

func (s *soak) restart(victim *server, after time.Duration) {
	s.stop(victim)
	time.Sleep(after)
	victim.bringUp()
	if victim == s.servers[0] {
		s.startNotary()
	}
	time.Sleep(15 * time.Minute)
	s.count("restarts")
}

// replace puts an empty server in another's place.
func (s *soak) replace(victim *server) {
	s.stop(victim)
	s.must(os.RemoveAll(s.dataDir(victim)))
	old := victim.wipe()
	time.Sleep(15 * time.Minute)
	var cfg node.Config
	s.configure(victim, &cfg)
	s.must(node.FetchJournal(s.t.Context(), cfg, soakPeers{s}, s.log))
	victim.bringUp()
	s.join(victim, old)
	s.count("servers replaced")
}

// keepBooks lets the index of reports catch up, and invoices a month that has just ended.
func (s *soak) keepBooks() {
	s.submit(&ledger.SetRate{NUSDPerJoule: ledger.NUSD(49_900_000 + s.rng.n(200_000))})
	n, _ := s.servers[0].live()
	index := report.New(filepath.Join(s.dataDir(s.servers[0]), "reports.db"), n.Journal(), s.log)
	defer func() { s.must(index.Close()) }()
	ctx, cancel := context.WithTimeout(s.t.Context(), 90*time.Second)
	defer cancel()
	index.Run(ctx)
	if now := time.Now().UTC(); now.Day() == 1 && now.Hour() < 6 {
		month := ledger.MonthOf(now.Year(), int(now.Month())) - 1
		_, sum, err := index.Report(s.t.Context(), report.Query{First: report.DayOf(month.Start()), Last: report.DayOf(month.End() - 1)})
		s.must(err)
		s.submit(&ledger.IssueInvoice{InvoiceHead: ledger.InvoiceHead{Customer: "acme", Month: month, Seller: []string{"Joule"}, Buyer: []string{"Acme"}, Tax: ledger.TaxRule{Name: "VAT"}},
			Charges: []ledger.InvoiceLine{{Text: "Computing", Amount: ledger.NUSD(sum.ChargedNUSD)}}})
		s.count("months invoiced")
	}
}

// closeAndAudit audits the history of a server that joined late, if there is one, and compares
// the others' digests with it.
func (s *soak) closeAndAudit() {
	time.Sleep(10 * time.Minute)
	var digests []ledger.Digest
	youngest := s.servers[0]
	for _, server := range s.servers {
		n, _ := server.live()
		_, digest := n.Position()
		if digests = append(digests, digest); server.replaced > 0 {
			youngest = server
		}
		s.must(n.HistoryError())
		s.stop(server)
	}
	time.Sleep(time.Hour) // for messages that are on their way
	r, err := audit.RunWith(s.t.Context(), s.journalDir(youngest), s.archive)
	if !s.must(err) {
		return
	}
	for i, digest := range digests {
		if digest != r.Digest || len(r.Findings) > 0 {
			s.t.Errorf("server %d has digest %x, the audit %x and the findings %v", i+1, digest, r.Digest, r.Findings)
		}
	}
	s.t.Logf("audited %d blocks, %d leases, %d records; %s; %v", r.Blocks, r.Leases, r.Records, r.Note, s.counts)
}
