package node

import (
	"errors"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

func TestARestartKeepsTheEscapesOfAnotherGo(t *testing.T) {
	for stored, isSame := range map[string]bool{
		`\U0001fae9`: true, // by Go 1.26
		"\U0001fae9": true, // by Go 1.27
		`\U0001fae8`: false,
	} {
		batch := wire.CommandBatch{Time: 1, Envelopes: []ledger.Envelope{{Key: "k", Command: &ledger.CreateSupplier{Name: "é\U0001fae9"}}}}
		writer := ledger.New()
		refusal := writer.Apply(batch.Time, &batch.Envelopes[0])
		refusal.Msg = strings.Replace(refusal.Msg, "\U0001fae9", stored, 1)
		block := wire.Block{Seq: 1, Index: 1, Time: writer.Now(), Envelopes: batch.Envelopes, Results: []ledger.Result{refusal}, Entries: writer.TakeEntries()}
		j := testkit.Must(journal.Open(t.TempDir()))
		if err := j.Append(wire.AppendBlock(nil, ledger.Digest{}, &block), &block); err != nil {
			t.Fatal(err)
		}

		m := &machine{journal: j, ledger: ledger.New(), clock: new(clock), fatal: func(error) {}}
		m.Apply(block.Index, wire.AppendCommandBatch(nil, &batch))
		_, hasStopped := errors.AsType[*journal.MismatchError](m.failed)
		if hasStopped == isSame || isSame && m.digest != block.Digest {
			t.Errorf("%s: got %v and the digest %x, and the journal has %x", stored, m.failed, m.digest, block.Digest)
		}
		if err := j.Close(); err != nil {
			t.Error(err)
		}
	}
}
