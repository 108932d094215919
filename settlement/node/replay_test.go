package node

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/ledger"
)

func wrongClock() time.Time { return time.Now().Add(400 * 24 * time.Hour) }

func createSupplier(t *testing.T, n *Node, name string) {
	t.Helper()
	testkit.Eventually(t, time.Minute, "a leader", func() error {
		_, err := n.Submit(t.Context(), ledger.Envelope{Key: name, Command: &ledger.CreateSupplier{Name: name}})
		return err
	})
}

func wantPresentTime(t *testing.T, n *Node) {
	t.Helper()
	if ahead := time.Until(time.UnixMilli(int64(n.Status().LedgerTime))); ahead > time.Hour {
		t.Errorf("the ledger is %s ahead", ahead)
	}
}

func TestAWrongClockAtAStartMovesNoLedger(t *testing.T) {
	for name, losesJournal := range map[string]bool{"with its journal": false, "with only its log": true} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			n, _ := open(t, dir)
			for i := range 20 {
				createSupplier(t, n, fmt.Sprint("before", i))
			}
			testkit.NoError(t, n.Close())
			if losesJournal {
				testkit.NoError(t, os.RemoveAll(filepath.Join(dir, "journal")))
			}

			cfg := Config{DataDir: dir, WallClock: wrongClock, Raft: raftstore.Default()}
			cfg.Raft.ID, cfg.Raft.BindAddr = "s1", "127.0.0.1:0"
			cfg.Raft.Fatal = func(err error) { t.Error(err) }
			n = testkit.Must(Open(cfg, slog.New(slog.DiscardHandler)))
			defer func() { testkit.NoError(t, n.Close()) }()
			n.Now() // as the server's loops ask before there is a leader
			for !n.Store().IsLeader() {
				time.Sleep(50 * time.Microsecond)
			}
			if n.LeaderTerm() != 0 && n.Status().Unread > 0 {
				t.Error("the leader's duties would start on a ledger that isn't loaded")
			}
			createSupplier(t, n, "after")
			wantPresentTime(t, n)
		})
	}
}

// A server that joins or waits for a restore has an empty ledger at first.
func TestAWrongClockBeforeARestoreMovesNoLedger(t *testing.T) {
	lost, _ := open(t, t.TempDir())
	createSupplier(t, lost, "before")
	file := testkit.Must(os.Create(filepath.Join(t.TempDir(), "backup")))
	testkit.NoError(t, lost.Backup(t.Context(), file, backup.Meta{}))
	testkit.NoError(t, file.Close())
	testkit.NoError(t, lost.Close())

	n, _ := openWith(t, Config{DataDir: t.TempDir(), WallClock: wrongClock})
	defer func() { testkit.NoError(t, n.Close()) }()
	n.Now()
	_, err := n.RestoreBackup(t.Context(), file.Name())
	testkit.NoError(t, err)
	createSupplier(t, n, "after")
	wantPresentTime(t, n)
}
