package node

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// open opens a lone node on dir; what it calls fatal goes to the channel.
func open(t *testing.T, dir string) (*Node, chan error) {
	t.Helper()
	return openOn(t, dir, nil)
}

func openOn(t *testing.T, dir string, fs journal.FS) (*Node, chan error) {
	t.Helper()
	return openWith(t, Config{DataDir: dir, JournalFS: fs})
}

func openWith(t *testing.T, cfg Config) (*Node, chan error) {
	t.Helper()
	fatal := make(chan error, 8)
	rc := raftstore.Default()
	rc.ID, rc.BindAddr = "s1", "127.0.0.1:0"
	rc.Bootstrap = []raftstore.Peer{{ID: "s1"}}
	rc.Fatal = func(err error) { fatal <- err }
	cfg.Raft = rc
	n, err := Open(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if err := n.WaitLeader(t.Context()); err != nil {
		t.Fatal(err)
	}
	return n, fatal
}

// A log entry of a version that this server does not know stops it, with a word
// on what to do; nothing after it is applied, also after a restart.
func TestUnknownVersionHaltsTheServer(t *testing.T) {
	dir := t.TempDir()
	n, fatal := open(t, dir)
	env := ledger.Envelope{Key: "k1", Command: &ledger.CreateSupplier{Name: "lab"}}
	if res, err := n.Submit(t.Context(), env); err != nil || res.Code != ledger.CodeOK {
		t.Fatalf("got %+v, %v", res, err)
	}
	future := wire.AppendCommandBatch(nil, &wire.CommandBatch{})
	future[0] = 0xff
	if _, _, err := n.Store().Propose(t.Context(), future); err != nil {
		t.Fatal(err)
	}
	check := func(n *Node, fatal chan error) {
		t.Helper()
		select {
		case err := <-fatal:
			if !strings.Contains(err.Error(), "upgrade this node") || !errors.Is(err, wire.ErrUnknownVersion) {
				t.Errorf("got %v, want the advice to upgrade", err)
			}
		case <-time.After(10 * time.Second):
			t.Fatal("the server goes on")
		}
		env := ledger.Envelope{Key: "k2", Command: &ledger.CreateSupplier{Name: "other"}}
		if _, err := n.Submit(t.Context(), env); !errors.Is(err, ErrFailed) {
			t.Errorf("submit: got %v, want %v", err, ErrFailed)
		}
		if err := n.Read(t.Context(), func(*ledger.Ledger) error { return nil }); !errors.Is(err, ErrFailed) {
			t.Errorf("read: got %v, want %v", err, ErrFailed)
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}
	check(n, fatal)
	check(open(t, dir))
}

// markFS asks before one of the journal's marks is written.
type markFS struct {
	journal.FS
	writes func(mark []byte) error
}

type markFile struct {
	journal.File
	writes func([]byte) error
}

func (f markFS) Update(path string) (journal.File, error) {
	file, err := f.FS.Update(path)
	return markFile{file, f.writes}, err
}

func (f markFile) WriteAt(b []byte, off int64) (int, error) {
	if err := f.writes(b); err != nil {
		return 0, err
	}
	return f.File.WriteAt(b, off)
}

// A journal that a snapshot can't make durable has ended, and the server with
// it: it does not wait for the next command, idle and seemingly healthy.
func TestSnapshotWithoutAJournalStopsTheServer(t *testing.T) {
	n, fatal := openOn(t, t.TempDir(), markFS{journal.OS, func([]byte) error { return syscall.ENOSPC }})
	// ErrFailed: the mark was to follow the journal before the snapshot came.
	if _, err := n.Submit(t.Context(), ledger.Envelope{Key: "k", Command: &ledger.CreateSupplier{Name: "lab"}}); err != nil && !errors.Is(err, ErrFailed) {
		t.Fatal(err)
	}
	if err := n.Store().TakeSnapshot(t.Context()); err == nil {
		t.Error("the snapshot was taken")
	}
	select {
	case err := <-fatal:
		if !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("stopped for %v, want ENOSPC", err)
		}
	default:
		t.Error("the server goes on")
	}
	n.Close()
}

// noRoomFS has no room for another file.
type noRoomFS struct{ journal.FS }

func (noRoomFS) Create(string) (journal.File, error) { return nil, syscall.ENOSPC }

// A command whose block the journal can't take is not acknowledged, at no time:
// the server stops.
func TestWithoutAJournalNothingIsAcknowledged(t *testing.T) {
	n, fatal := openOn(t, t.TempDir(), noRoomFS{journal.OS})
	defer n.Close()
	if res, err := n.Submit(t.Context(), ledger.Envelope{Key: "k", Command: &ledger.CreateSupplier{Name: "lab"}}); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got %+v, %v, want ENOSPC", res, err)
	}
	select {
	case <-fatal:
	default:
		t.Error("the server goes on")
	}
}

// That the journal's blocks are on disk is known soon after they were written,
// without a snapshot: until then an auditor can't tell whether some are missing.
func TestMarkFollowsTheJournal(t *testing.T) {
	marks := make(chan uint64, 100)
	n, fatal := openOn(t, t.TempDir(), markFS{journal.OS, func(mark []byte) error {
		marks <- binary.LittleEndian.Uint64(mark)
		return nil
	}})
	defer n.Close()
	for _, name := range []string{"lab", "home"} {
		if _, err := n.Submit(t.Context(), ledger.Envelope{Key: name, Command: &ledger.CreateSupplier{Name: name}}); err != nil {
			t.Fatal(err)
		}
		last, _ := n.Journal().Last()
		for marked := uint64(0); marked < last; {
			select {
			case marked = <-marks:
			case err := <-fatal:
				t.Fatal(err)
			case <-time.After(20 * time.Second):
				t.Fatalf("the mark stays at block %d, the journal's last is %d", marked, last)
			}
		}
	}
}
