package notary

import (
	"bytes"
	"compress/flate"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/settlement/internal/seal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

const (
	// keepWhole is how long a seal's documents stay in full, like a lease in the ledger: bills and hosts ask for those.
	keepWhole = 35 * 24 * time.Hour

	compactDocuments = 4096 // that are compacted in one transaction, in whole seals
	archiveReaders   = 8    // for one answer, since a bucket takes long for each request
)

// compaction asks for the seals before a time to be compacted. done is closed afterwards.
type compaction struct {
	before string // see receipt.TimeLayout
	done   chan struct{}
}

// compactWhenAsked has a goroutine of its own, so that a slow archive doesn't hold new seals up.
func (n *Notary) compactWhenAsked(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case c := <-n.compactions:
			err := n.compact(ctx, c.before)
			close(c.done)
			if err != nil && ctx.Err() == nil {
				n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "old receipts stay in full until tomorrow", slog.Any("error", err))
			}
		}
	}
}

func (n *Notary) compact(ctx context.Context, before string) error {
	for {
		began := time.Now()
		seals, err := n.oldSeals(before)
		if err != nil || len(seals) == 0 {
			return err
		}
		documents := slices.Concat(seals...)
		if err := n.shorten(ctx, documents); err != nil {
			return err
		}
		if err := n.replace(seals); err != nil || len(documents) < compactDocuments {
			return err
		}
		if !sleep(ctx, quietPause*time.Since(began), nil) {
			return nil
		}
	}
}

// compacted returns how many seals are compacted. They are the first ones.
func (t table) compacted() int64 {
	v := t.get([]byte{tagCompacted})
	if v == nil {
		return 0
	}
	return int64(binary.BigEndian.Uint64(v))
}

// oldSeals returns the documents of the next seals to compact, without proofs.
func (n *Notary) oldSeals(before string) (seals [][]*item, _ error) {
	err := n.view(func(t table, _ *seal.Sealer) error {
		for index, count := t.compacted(), 0; count < compactDocuments; index++ {
			text := t.get(key(tagSeal, index))
			if text == nil || receipt.SealTime(text) >= before {
				break
			}
			tree, err := receipt.ParseSeal(text)
			if err != nil {
				return err
			}
			items := make([]*item, tree.N)
			for i := range tree.N {
				at := place{index, i}
				items[i] = &item{Item: receipt.Item{Document: bytes.Clone(t.document(at)), Index: i, SealIndex: index}, hash: t.leaf(at)}
			}
			seals = append(seals, items)
			count += len(items)
		}
		return nil
	})
	return seals, err
}

// shorten replaces each lease's document by its stub, if the journal then gives the same document again.
func (n *Notary) shorten(ctx context.Context, items []*item) error {
	var leases []*item
	var stubs [][]byte
	for _, it := range items {
		if seal.LeaseOf(it.Document) != 0 {
			leases = append(leases, it)
			stubs = append(stubs, seal.Stub(it.Document))
		}
	}
	rebuilt, err := n.fromJournal(ctx, stubs)
	if err != nil {
		return err
	}
	for i, it := range leases {
		if bytes.Equal(rebuilt[i], it.Document) {
			it.Document = stubs[i]
		}
	}
	return nil
}

// replace stores seals in their compact form.
func (n *Notary) replace(seals [][]*item) error {
	return n.withStore(func() error {
		return n.store.update(func(t table) error {
			first, last := seals[0][0].SealIndex, seals[len(seals)-1][0].SealIndex
			if t.compacted() != first || t.get(key(tagSeal, last)) == nil {
				return errors.New("the index of receipts was rebuilt meanwhile")
			}
			records, obsolete := compactRecords(t, seals)
			for _, k := range obsolete {
				if err := t.bucket.Delete(k); err != nil {
					return err
				}
			}
			return t.put(append(records, record{[]byte{tagCompacted}, numbers(nil, last+1)}))
		})
	})
}

// compactRecords returns the records of compacted seals, and the keys of those that they replace.
func compactRecords(t table, seals [][]*item) (records []record, obsolete [][]byte) {
	compressor, _ := flate.NewWriter(nil, flate.DefaultCompression) // the level is valid
	leases := map[string][]byte{}
	for _, items := range seals {
		index := items[0].SealIndex
		var leaves []byte
		var documents [][]byte
		for _, it := range items {
			text := it.Document
			if id := seal.LeaseOf(text); id != 0 {
				k := string(leasesKey(id))
				if leases[k] == nil {
					leases[k] = t.get([]byte(k))
				}
				leases[k] = appendLease(leases[k], id, place{index, it.Index})
				obsolete = append(obsolete, nameKey(fmt.Sprint("lease L", id)))
			}
			if isStatement(text) { // it stands for its documents in the party's index
				text = t.withoutHashes(text)
				prefix := slices.Clip(statementPrefix(text))
				for _, at := range t.listed(text) {
					obsolete = append(obsolete, numbers(prefix, at.seal, at.document))
				}
			}
			leaves = append(leaves, it.hash[:]...)
			documents = append(documents, text)
			obsolete = append(obsolete, key(tagDocument, index, it.Index))
		}
		obsolete = append(obsolete, key(tagHashes, index))
		records = append(records, record{key(tagLeaves, index), leaves})
		records = appendPacks(records, compressor, index, documents)
	}
	for k, v := range leases {
		records = append(records, record{[]byte(k), v})
	}
	return records, obsolete
}

// fromJournal returns the documents that the journal gives for stubs. It holds no lock while it reads.
func (n *Notary) fromJournal(ctx context.Context, stubs [][]byte) ([][]byte, error) {
	if len(stubs) == 0 {
		return nil, nil
	}
	ids := make([]ledger.LeaseID, len(stubs))
	for i, stub := range stubs {
		ids[i] = seal.LeaseOf(stub)
	}
	journal := n.cfg.Node.Journal()
	sums, err := journal.Sums(ctx, ids, 0)
	if err != nil {
		return nil, err
	}
	hostKeys, err := n.hostKeys(sums.Leases)
	if err != nil {
		return nil, err
	}
	documents := make([][]byte, len(stubs))
	var recent *wire.Block // leases that end together share their last block
	for i, entries := range sums.Leases {
		var lastUsage *wire.Block
		if k := slices.IndexFunc(entries, func(e ledger.Entry) bool { return e.Kind == ledger.EntryUsage }); k >= 0 {
			if !hasEntry(recent, entries[k].Seq) {
				recent, err = journal.BlockOfEntry(ctx, entries[k].Seq)
			}
			if err != nil {
				return nil, err
			}
			lastUsage = recent
		}
		documents[i] = seal.Rebuild(stubs[i], entries, lastUsage, hostKeys[i])
	}
	return documents, nil
}

func hasEntry(b *wire.Block, seq uint64) bool {
	return b != nil && b.Entries[0].Seq <= seq && seq <= b.Entries[len(b.Entries)-1].Seq
}

// hostKeys returns the key of each lease's host.
func (n *Notary) hostKeys(leases [][]ledger.Entry) ([][32]byte, error) {
	keys := make([][32]byte, len(leases))
	return keys, n.view(func(_ table, s *seal.Sealer) error {
		for i, entries := range leases {
			for k := range entries {
				if opened, ok := entries[k].Fact.(*ledger.LeaseOpened); ok {
					keys[i] = s.HostKey(opened.Host)
				}
			}
		}
		return nil
	})
}

// rebuild replaces the stubs among items by their documents.
func (n *Notary) rebuild(ctx context.Context, items []*item) error {
	stubs := slices.DeleteFunc(slices.Clone(items), func(it *item) bool { return !it.isStub() })
	shares := slices.Collect(slices.Chunk(stubs, len(stubs)/archiveReaders+1))
	errs := make([]error, len(shares))
	var wg sync.WaitGroup
	for i, share := range shares {
		wg.Go(func() { errs[i] = n.rebuildShare(ctx, share) })
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return err // the others mostly say the same
		}
	}
	return nil
}

func (n *Notary) rebuildShare(ctx context.Context, items []*item) error {
	stubs := make([][]byte, len(items))
	for i, it := range items {
		stubs[i] = it.Document
	}
	documents, err := n.fromJournal(ctx, stubs)
	if err != nil {
		return err
	}
	for i, it := range items {
		if tlog.RecordHash(documents[i]) != it.hash {
			return n.rebuildStore(fmt.Errorf("%w: the journal gives another document of lease L%d", errDamaged, seal.LeaseOf(stubs[i])))
		}
		it.Document = documents[i]
	}
	return nil
}
