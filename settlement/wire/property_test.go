package wire_test

import (
	"bytes"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/wire"
)

// The generators draw whole values of the types, right or wrong for the
// ledger: the wire carries both.

func genTotals(t *rapid.T) ledger.Totals {
	return ledger.Totals{WallMs: rapid.Uint64().Draw(t, "wall"), CPUMs: rapid.Uint64().Draw(t, "cpu"),
		GPUMs: rapid.Uint64().Draw(t, "gpu"), MemoryMiBMs: rapid.Uint64().Draw(t, "mem")}
}

func genHash(t *rapid.T) (h ledger.Hash) {
	copy(h[:], rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "hash"))
	return h
}

func genRecord(t *rapid.T) ledger.Record {
	r := ledger.Record{Lease: ledger.LeaseID(rapid.Uint64().Draw(t, "lease")), Seq: rapid.Uint64().Draw(t, "seq"),
		Epoch: rapid.Uint32().Draw(t, "epoch"), Prev: genHash(t), Known: ledger.Known(rapid.Byte().Draw(t, "known")),
		Final: rapid.Bool().Draw(t, "final"), Active: genTotals(t), Standby: genTotals(t),
		GPUBusyMs: rapid.Uint64().Draw(t, "busy"), GPUEnergyMJ: rapid.Uint64().Draw(t, "energy"),
		Quality: ledger.Quality(rapid.Uint32().Draw(t, "quality")), Compact: rapid.Bool().Draw(t, "compact")}
	for i := range r.Extra.Active {
		if r.Compact && rapid.Bool().Draw(t, "extra") {
			r.Extra.Known |= 1 << i
			r.Extra.Active[i], r.Extra.Standby[i] = rapid.Uint64().Draw(t, "active"), rapid.Uint64().Draw(t, "standby")
		}
	}
	r.Hash = wire.HashRecord(wire.AppendRecord(nil, &r))
	return r
}

func genBatch(t *rapid.T) *ledger.UsageBatch {
	b := &ledger.UsageBatch{Host: ledger.HostID(rapid.Uint32().Draw(t, "host")), Boot: [16]byte(genHash(t)),
		Records: []ledger.Record{}}
	h := genHash(t)
	copy(b.Signature[20:], h[:])
	for range rapid.IntRange(0, 4).Draw(t, "records") {
		b.Records = append(b.Records, genRecord(t))
	}
	return b
}

func genPrices(t *rapid.T) ledger.Prices {
	n := rapid.Int64()
	return ledger.Prices{Base: ledger.NUSD(n.Draw(t, "base")), CPU: ledger.NUSD(n.Draw(t, "cpu")),
		GPU: ledger.NUSD(n.Draw(t, "gpu")), Memory: ledger.NUSD(n.Draw(t, "memory"))}
}

func genCommand(t *rapid.T) ledger.Command {
	cmd := ledger.NewCommand(ledger.CommandKind(rapid.IntRange(1, int(ledger.KindLast)).Draw(t, "kind")))
	if cmd.Kind().OfUsage() {
		return genBatch(t)
	}
	ledgertest.DrawCommand(cmd, func() uint64 { return rapid.Uint64().Draw(t, "value") })
	return cmd
}

// allEntries are one of every kind, each with all of its fields set.
func allEntries() []ledger.Entry {
	entries := sampleEntries()[:1]
	for _, e := range sampleEntries() {
		if e.Kind == ledger.EntryUsage {
			entries = append(entries, e)
		}
	}
	for _, fact := range ledgertest.Facts() {
		ledgertest.Fill(fact)
		if r, ok := fact.(*ledger.RecordRefused); ok {
			r.Record = sampleRecord(12, 5)
		}
		entries = append(entries, ledger.Entry{Kind: fact.Kind(), Fact: fact})
	}
	return entries
}

func genCommands(t *rapid.T) *wire.CommandBatch {
	b := &wire.CommandBatch{Time: ledger.Time(rapid.Int64().Draw(t, "time")), Envelopes: []ledger.Envelope{}}
	for range rapid.IntRange(0, 5).Draw(t, "envelopes") {
		b.Envelopes = append(b.Envelopes, ledger.Envelope{Key: rapid.String().Draw(t, "key"), Command: genCommand(t)})
	}
	return b
}

// Decoding into a value that was used before gives the same as into a new one.
func TestCommandBatchRoundTrip(t *testing.T) {
	var used wire.CommandBatch
	rapid.Check(t, func(t *rapid.T) {
		in := genCommands(t)
		enc := wire.AppendCommandBatch([]byte("prefix"), in)[len("prefix"):]
		out := wire.CommandBatch{Envelopes: []ledger.Envelope{}}
		if err := wire.DecodeCommandBatch(enc, &out); err != nil {
			t.Fatal(err)
		}
		for i := range out.Envelopes {
			if b, ok := out.Envelopes[i].Command.(*ledger.UsageBatch); ok && b.Records == nil {
				b.Records = []ledger.Record{}
			}
		}
		if diff := cmp.Diff(in, &out, cmpopts.IgnoreUnexported(wire.CommandBatch{})); diff != "" {
			t.Fatalf("decoded differs (-want +got):\n%s", diff)
		}
		if err := wire.DecodeCommandBatch(enc, &used); err != nil {
			t.Fatal(err)
		}
		if again := wire.AppendCommandBatch(nil, &used); !bytes.Equal(again, enc) {
			t.Fatal("decoded into a used value encodes differently")
		}
	})
}

func TestBlockRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		cmds := genCommands(t)
		in := &wire.Block{Seq: rapid.Uint64().Draw(t, "seq"), Index: rapid.Uint64().Draw(t, "index"), Time: cmds.Time, Envelopes: cmds.Envelopes}
		samples := allEntries()
		for range rapid.IntRange(0, 5).Draw(t, "entries") {
			e := samples[rapid.IntRange(0, len(samples)-1).Draw(t, "entry")]
			e.Seq, e.Time = rapid.Uint64().Draw(t, "entry seq"), ledger.Time(rapid.Int64().Draw(t, "entry time"))
			if e.Kind == ledger.EntryUsage {
				u := *e.Usage
				u.Billed, u.Standby, u.Refused = genTotals(t), genTotals(t), genTotals(t)
				e.Usage = &u
			}
			in.Entries = append(in.Entries, e)
		}
		for range in.Envelopes {
			res := ledger.Result{Code: ledger.Code(rapid.Uint16().Draw(t, "code")), Msg: rapid.String().Draw(t, "msg"), ID: rapid.Uint64().Draw(t, "id")}
			if rapid.Bool().Draw(t, "grant") {
				res.Lease = &ledger.LeaseGrant{Lease: 3, Prices: genPrices(t), Epoch: rapid.Uint32().Draw(t, "epoch"), Hold: rapid.Int64().Draw(t, "hold")}
			}
			for range rapid.IntRange(0, 3).Draw(t, "records") {
				res.Records = append(res.Records, ledger.RecordResult{Lease: 1, Seq: rapid.Uint64().Draw(t, "rseq"),
					Status: ledger.RecordStatus(rapid.Byte().Draw(t, "status")), Stop: ledger.CloseReason(rapid.Byte().Draw(t, "stop")),
					Charged: ledger.NUSD(rapid.Int64().Draw(t, "charged"))})
			}
			in.Results = append(in.Results, res)
		}
		enc := wire.AppendBlock(nil, ledger.Digest{1}, in)
		out, err := wire.DecodeBlock(enc)
		if err != nil {
			t.Fatal(err)
		}
		if out.Digest != in.Digest {
			t.Fatalf("digest %x, want %x", out.Digest, in.Digest)
		}
		if again := wire.AppendBlock(nil, ledger.Digest{1}, out); !bytes.Equal(again, enc) {
			t.Fatal("a decoded block encodes differently")
		}
		if diff := cmp.Diff(in.Results, out.Results); diff != "" {
			t.Fatalf("results differ (-want +got):\n%s", diff)
		}
		if diff := cmp.Diff(in.Entries, out.Entries); diff != "" {
			t.Fatalf("entries differ (-want +got):\n%s", diff)
		}
	})
}

// Whatever decodes, encodes to the same bytes: one value, one form.

func FuzzDecodeBatch(f *testing.F) {
	for _, b := range []*ledger.UsageBatch{sampleBatch(), mixedBatch()} {
		f.Add(wire.AppendBatch(nil, b.Host, b.Boot, b.Records))
	}
	f.Add(wire.AppendBatch(nil, 0, [16]byte{}, nil))
	f.Fuzz(func(t *testing.T, in []byte) {
		var b ledger.UsageBatch
		err := wire.DecodeBatch(in, &b)
		host, n, cerr := wire.CheckBatch(in)
		if (err == nil) != (cerr == nil) || err != nil && err.Error() != cerr.Error() {
			t.Errorf("%x decodes with %v and is checked with %v", in, err, cerr)
		}
		if err != nil {
			return
		}
		if host != b.Host || n != len(b.Records) {
			t.Errorf("%x is checked as %d records of host %d, want %d of %d", in, n, host, len(b.Records), b.Host)
		}
		if out := wire.AppendBatch(nil, b.Host, b.Boot, b.Records); !bytes.Equal(out, in) {
			t.Errorf("%x encodes to %x", in, out)
		}
	})
}

func FuzzDecodeCommandBatch(f *testing.F) {
	all := &wire.CommandBatch{Time: 7}
	for _, cmd := range append(sampleCommands(), mixedBatch()) {
		all.Envelopes = append(all.Envelopes, ledger.Envelope{Key: "k", Command: cmd})
		f.Add(wire.AppendCommandBatch(nil, &wire.CommandBatch{Envelopes: all.Envelopes[len(all.Envelopes)-1:]}))
	}
	for _, cmd := range ledgertest.Commands() {
		ledgertest.FillCommand(cmd)
		f.Add(wire.AppendCommandBatch(nil, &wire.CommandBatch{Envelopes: []ledger.Envelope{{Key: "k", Command: cmd}}}))
	}
	f.Add(wire.AppendCommandBatch(nil, all))
	f.Fuzz(func(t *testing.T, in []byte) {
		var b wire.CommandBatch
		if err := wire.DecodeCommandBatch(in, &b); err != nil {
			return
		}
		if out := wire.AppendCommandBatch(nil, &b); !bytes.Equal(out, in) {
			t.Errorf("%x encodes to %x", in, out)
		}
	})
}

func FuzzDecodeBlock(f *testing.F) {
	f.Add(wire.AppendBlock(nil, ledger.Digest{}, sampleBlock()))
	f.Add(wire.AppendBlock(nil, ledger.Digest{}, &wire.Block{}))
	f.Add(wire.AppendBlock(nil, ledger.Digest{}, &wire.Block{Envelopes: []ledger.Envelope{{Command: mixedBatch()}}, Results: []ledger.Result{{}}}))
	for _, e := range allEntries() {
		f.Add(wire.AppendBlock(nil, ledger.Digest{}, &wire.Block{Entries: []ledger.Entry{e}}))
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		b, err := wire.DecodeBlock(in)
		if err != nil {
			return
		}
		digest := b.Digest
		out := wire.AppendBlock(nil, ledger.Digest{}, b)
		if n := len(in) - len(digest); !bytes.Equal(out[:n], in[:n]) {
			t.Errorf("%x encodes to %x", in, out)
		}
	})
}

func FuzzReadSnapshot(f *testing.F) {
	f.Add(snapshotOf(f, ledger.New(), nil))
	f.Add(snapshotOf(f, sampleLedger(f), []byte("extra")))
	f.Add(snapshotOf(f, tablesLedger(f), nil))
	f.Add(snapshotOf(f, poolLedger(f), nil))
	f.Add(snapshotOf(f, correctedLedger(f), nil))
	f.Add(snapshotOf(f, forgettingLedger(f), nil))
	f.Fuzz(func(t *testing.T, in []byte) {
		l, extra, err := wire.ReadSnapshot(bytes.NewReader(in))
		if err != nil {
			return
		}
		if out := snapshotOf(t, l, extra); !bytes.Equal(out, in) {
			t.Errorf("%x writes %x", in, out)
		}
	})
}
