package journal_test

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/raftstore/faultfs"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/tools/sim"
)

// Each operation in turn fails, or is the process's last. The next process appends the rest.
func TestP1_ARestartedJournalSyncsWhatItFinds(t *testing.T) {
	t.Parallel()
	blocks, encoded := journal.NewChain(crashBlocks + 1) // use syncs the last one
	for _, fault := range []error{faultfs.ErrIO, faultfs.ErrPower} {
		for at, reached := 1, true; reached; at++ {
			disk := faultfs.New()
			disk.StrictNames = true
			disk.Fault = func(op faultfs.Op) error { return map[int]error{at: fault}[op.N] }
			if first, err := journal.OpenSized(sim.JournalFS(disk), "/journal", crashRotate); err == nil {
				use(first, blocks, encoded)
				_ = first.Close() // it repeats the fault
			}
			reached = disk.Ops() >= at

			disk = disk.Kill()
			second, err := journal.OpenSized(sim.JournalFS(disk), "/journal", crashRotate)
			if err != nil {
				t.Fatalf("%v at operation %d: %v", fault, at, err)
			}
			use(second, blocks, encoded)
			if err := second.Close(); err != nil {
				t.Fatal(err)
			}
			all := journaled{appended: len(blocks), synced: len(blocks)}
			all.holds(t, disk.Restart(rand.New(rand.NewPCG(1, 1)), faultfs.KeptNothing), blocks, encoded)
		}
	}
}

// Without its mark, a later start would take a damaged block for a torn tail, and cut off all that follows it.
func TestP1_AStartWritesATornMarkAgain(t *testing.T) {
	t.Parallel()
	blocks, encoded := journal.NewChain(10)
	disk := faultfs.New()
	open := func() (*journal.Journal, error) { return journal.OpenSized(sim.JournalFS(disk), "/journal", 1<<20) }
	first := testkit.Must(open())
	use(first, blocks, encoded)
	testkit.NoError(t, first.Close())
	disk.Flip("/journal/synced", 0)

	second := testkit.Must(open())
	disk = disk.Kill()
	_ = second.Close() // its disk is gone
	disk.Flip("/journal/journal-00000000000000000001.jl", 8*200)
	if _, err := open(); !errors.As(err, new(*journal.CorruptError)) {
		t.Errorf("got %v, want a CorruptError", err)
	}
}
