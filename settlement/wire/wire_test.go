package wire_test

import (
	"bytes"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/wire"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// golden compares b with testdata/name.hex, which holds 16 bytes a line.
func golden(t *testing.T, name string, b []byte) {
	t.Helper()
	path := filepath.Join("testdata", name+".hex")
	var text strings.Builder
	for line := range slices.Chunk(b, 16) {
		text.WriteString(hex.EncodeToString(line))
		text.WriteByte('\n')
	}
	if *update {
		if err := os.WriteFile(path, []byte(text.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), text.String()); diff != "" {
		t.Errorf("%s changed; a released form never does (-want +got):\n%s", path, diff)
	}
}

func TestGoldenRecordAndBatch(t *testing.T) {
	r := sampleRecord(12, 3)
	b := wire.AppendRecord(nil, &r)
	if len(b) != wire.RecordSize {
		t.Errorf("record has %d bytes, want %d", len(b), wire.RecordSize)
	}
	golden(t, "record", b)
	got, err := wire.DecodeRecord(b)
	if err != nil || got != r {
		t.Errorf("decoded %+v, %v, want %+v", got, err, r)
	}

	ub := sampleBatch()
	enc := wire.AppendBatch(nil, ub.Host, ub.Boot, ub.Records)
	if len(enc) != wire.BatchSize(len(ub.Records)) {
		t.Errorf("batch has %d bytes, want %d", len(enc), wire.BatchSize(len(ub.Records)))
	}
	golden(t, "usage_batch", enc)
	back := ledger.UsageBatch{Signature: ub.Signature}
	if err := wire.DecodeBatch(enc, &back); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(ub, &back); diff != "" {
		t.Errorf("decoded batch differs (-want +got):\n%s", diff)
	}
}

// Samples of the commands have their bytes, each in a file that its type names.
func TestGoldenCommands(t *testing.T) {
	capital := regexp.MustCompile("[A-Z]")
	first := &wire.CommandBatch{Time: -1}
	for i, cmd := range append(sampleCommands(), fineCommands()...) {
		name := strings.TrimPrefix(fmt.Sprintf("%T", cmd), "*ledger.")
		name = strings.ToLower(capital.ReplaceAllString(name, "_$0"))[1:]
		in := &wire.CommandBatch{Time: 1_763_800_000_123, Envelopes: []ledger.Envelope{{Key: "k-" + name, Command: cmd}}}
		enc := wire.AppendCommandBatch(nil, in)
		golden(t, "command_"+name, enc)
		var out wire.CommandBatch
		if err := wire.DecodeCommandBatch(enc, &out); err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if diff := cmp.Diff(in, &out, cmpopts.IgnoreUnexported(wire.CommandBatch{})); diff != "" {
			t.Errorf("%s: decoded differs (-want +got):\n%s", name, diff)
		}
		if i < len(sampleCommands()) {
			first.Envelopes = append(first.Envelopes, ledger.Envelope{Key: name, Command: cmd})
		}
	}
	golden(t, "command_batch", wire.AppendCommandBatch(nil, first))
}

func TestGoldenEntriesAndBlock(t *testing.T) {
	for i, e := range sampleEntries() {
		if int(e.Kind) != i+1 {
			t.Fatalf("sample entry %d has kind %d, want %d", i, e.Kind, i+1)
		}
	}
	prev := ledger.Digest{0xd1, 31: 0xd2}
	b := sampleBlock()
	enc := wire.AppendBlock(nil, prev, b)
	golden(t, "block", enc)
	back, err := wire.DecodeBlock(enc)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(b, back); diff != "" {
		t.Errorf("decoded block differs (-want +got):\n%s", diff)
	}
	got, err := wire.BlockDigest(prev, enc)
	if err != nil || got != b.Digest {
		t.Errorf("recomputed digest %x, %v, want %x", got, err, b.Digest)
	}
	if other, _ := wire.BlockDigest(ledger.Digest{}, enc); other == b.Digest {
		t.Error("the digest does not depend on the previous block")
	}
}

func TestGoldenBlocks(t *testing.T) {
	for name, sample := range map[string]struct {
		commands []ledger.Command
		result   ledger.Result
		entries  []ledger.Entry
	}{
		"block_fines": {fineCommands(), ledger.Result{Code: ledger.CodeSameOperator, Msg: "m", ID: 6}, fineEntries()},
		"block_pools": {poolCommands(), ledger.Result{ID: 6}, poolEntries()},
	} {
		b := &wire.Block{Seq: 4, Index: 18, Time: 1_763_800_000_000, Entries: sample.entries}
		for _, cmd := range sample.commands {
			b.Envelopes = append(b.Envelopes, ledger.Envelope{Key: "k", Command: cmd})
			b.Results = append(b.Results, sample.result)
		}
		enc := wire.AppendBlock(nil, ledger.Digest{0xd1}, b)
		golden(t, name, enc)
		back, err := wire.DecodeBlock(enc)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(b, back); diff != "" {
			t.Errorf("%s: decoded differs (-want +got):\n%s", name, diff)
		}
		for n := range len(enc) {
			if _, err := wire.DecodeBlock(enc[:n]); err == nil {
				t.Errorf("%s, cut to %d bytes, decoded", name, n)
			}
		}
	}
}

func TestGoldenSigningBytes(t *testing.T) {
	var all []byte
	all = append(all, wire.BatchSigningBytes([]byte{1, 2, 3})...)
	all = append(all, wire.HostRequestSigningBytes("OpenLease", "dc-1", 1_763_800_000_123, wire.OpenLeaseBody("alloc", "task", "inv"))...)
	all = append(all, wire.HostRequestSigningBytes("CloseLease", "dc-1", -5, wire.CloseLeaseBody(12))...)
	all = append(all, wire.SessionSigningBytes(bytes.Repeat([]byte{9}, 32), "dc-1", bytes.Repeat([]byte{8}, 16))...)
	golden(t, "signing", all)
	if a, b := wire.OpenLeaseBody("a", "b\n1:c", "d"), wire.OpenLeaseBody("a", "b", "c\n1:d"); a == b {
		t.Errorf("two requests share the canonical text %q", a)
	}
}

func TestUnknownVersions(t *testing.T) {
	r := sampleRecord(1, 1)
	ub := sampleBatch()
	batch := wire.AppendBatch(nil, ub.Host, ub.Boot, ub.Records)
	cmds := wire.AppendCommandBatch(nil, &wire.CommandBatch{Envelopes: []ledger.Envelope{{Key: "k", Command: sampleCommands()[1]}}})
	block := wire.AppendBlock(nil, ledger.Digest{}, &wire.Block{Entries: sampleEntries()[2:3]})
	into := new(wire.CommandBatch)
	for _, tt := range []struct {
		name   string
		b      []byte
		off    int // of the byte to change
		decode func([]byte) error
		want   string
	}{
		{"record", wire.AppendRecord(nil, &r), 0, func(b []byte) error { _, err := wire.DecodeRecord(b); return err },
			"decode usage record: version at offset 0: got 201, want 1"},
		{"batch", batch, 0, func(b []byte) error { return wire.DecodeBatch(b, new(ledger.UsageBatch)) },
			"decode usage batch: version at offset 0: got 201, want 1"},
		{"record in a batch", batch, wire.BatchSize(1), func(b []byte) error { return wire.DecodeBatch(b, new(ledger.UsageBatch)) },
			"decode usage batch: records[1].version at offset 148: got 201, want 1"},
		{"command batch", cmds, 0, func(b []byte) error { return wire.DecodeCommandBatch(b, into) },
			"decode command batch: version at offset 0: got 201, want 1"},
		{"command kind", cmds, 1 + 8 + 4 + 5, func(b []byte) error { return wire.DecodeCommandBatch(b, into) },
			"decode command batch: envelopes[0].kind at offset 18: got 201"},
		{"block", block, 0, func(b []byte) error { _, err := wire.DecodeBlock(b); return err },
			"decode block: version at offset 0: got 201, want 2"},
		{"entry kind", block, 1 + 3*8 + 3*4 + 1 + 16, func(b []byte) error { _, err := wire.DecodeBlock(b); return err },
			"decode block: entries[0].kind at offset 54: got 201"},
		{"block digest", block, 0, func(b []byte) error { _, err := wire.BlockDigest(ledger.Digest{}, b); return err },
			"decode block: version at offset 0: got 201, want 2"},
	} {
		b := bytes.Clone(tt.b)
		b[tt.off] = 201
		err := tt.decode(b)
		if !errors.Is(err, wire.ErrUnknownVersion) || err.Error() != tt.want {
			t.Errorf("%s: got %v, want ErrUnknownVersion %q", tt.name, err, tt.want)
		}
	}
}

// What an older server does not know it does not skip: the number after the
// last one of each form is an unknown version, on which the server halts.
func TestTheNextNumbersAreUnknown(t *testing.T) {
	cmd := wire.AppendCommandBatch(nil, &wire.CommandBatch{Envelopes: []ledger.Envelope{{Command: &ledger.Tick{}}}})
	kind := len(cmd) - 2 // a Tick is its kind alone
	cmd[kind] = byte(ledger.KindLast) + 1
	if err := wire.DecodeCommandBatch(cmd, new(wire.CommandBatch)); !errors.Is(err, wire.ErrUnknownVersion) {
		t.Errorf("command %d: got %v, want ErrUnknownVersion", cmd[kind], err)
	}
	facts := ledgertest.Facts()
	last := fineEntries()[len(fineEntries())-1]
	block := wire.AppendBlock(nil, ledger.Digest{}, &wire.Block{Entries: []ledger.Entry{last}})
	at := bytes.IndexByte(block[1+3*8+3*4+16:], byte(last.Kind)) + 1 + 3*8 + 3*4 + 16
	block[at] = byte(facts[len(facts)-1].Kind()) + 1
	if _, err := wire.DecodeBlock(block); !errors.Is(err, wire.ErrUnknownVersion) {
		t.Errorf("entry %d: got %v, want ErrUnknownVersion", block[at], err)
	}
	snapshot := snapshotOf(t, ledger.New(), nil)
	for _, other := range []byte{snapshot[8] - 1, snapshot[8] + 19} { // those between are of ledgers that use later features
		snapshot[8] = other
		if _, _, err := wire.ReadSnapshot(bytes.NewReader(snapshot)); !errors.Is(err, wire.ErrUnknownVersion) {
			t.Errorf("snapshot version %d: got %v, want ErrUnknownVersion", other, err)
		}
		snapshot[8] = 2
	}
}

func TestDecodeErrorsNameFieldAndOffset(t *testing.T) {
	ub := sampleBatch()
	batch := wire.AppendBatch(nil, ub.Host, ub.Boot, ub.Records)
	bent := func(off int, v byte) []byte {
		b := bytes.Clone(batch)
		b[off] = v
		return b
	}
	for _, tt := range []struct {
		name string
		b    []byte
		want string
	}{
		{"empty", nil, "decode usage batch: version at offset 0: needs 1 bytes, 0 left"},
		{"cut in the boot id", batch[:9], "decode usage batch: boot at offset 5: needs 16 bytes, 4 left"},
		{"cut in a record", batch[:len(batch)-1], "decode usage batch: records[2].record at offset 271: needs 123 bytes, 122 left"},
		{"trailing", append(bytes.Clone(batch), 0), "decode usage batch: end at offset 394: 1 trailing bytes"},
		{"flag", bent(25+38, 2), "decode usage batch: records[0].final at offset 63: must be 0 or 1, got 2"},
		{"more records than bytes", bent(22, 1), "decode usage batch: records[3].version at offset 394: needs 1 bytes, 0 left"},
		{"absurd count", bent(24, 255), "decode usage batch: records at offset 21: count 4278190083 of at least 1 bytes each, 369 bytes left"},
	} {
		err := wire.DecodeBatch(tt.b, new(ledger.UsageBatch))
		if err == nil || err.Error() != tt.want {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.want)
		}
	}
	many := wire.AppendBatch(nil, 1, [16]byte{}, make([]ledger.Record, ledger.BatchRecordsMax+1))
	if err := wire.DecodeBatch(many, new(ledger.UsageBatch)); err == nil || !strings.Contains(err.Error(), "at most 4096") {
		t.Errorf("oversized batch: got %v, want the limit named", err)
	}
}

// Whatever becomes of the bytes of a batch, decoding it fails or gives a value
// that encodes to the very same bytes.
func TestEveryTruncationAndBitFlipOfABatch(t *testing.T) {
	ub := sampleBatch()
	batch := wire.AppendBatch(nil, ub.Host, ub.Boot, ub.Records)
	var into ledger.UsageBatch
	// The quick check says what decoding says.
	checked := func(b []byte, want error) {
		t.Helper()
		host, n, err := wire.CheckBatch(b)
		switch {
		case want != nil && (err == nil || err.Error() != want.Error()):
			t.Errorf("checked: got %v, want %v", err, want)
		case want == nil && (err != nil || host != into.Host || n != len(into.Records)):
			t.Errorf("checked: got %d records of host %d, %v, want %d of %d", n, host, err, len(into.Records), into.Host)
		}
	}
	for n := range len(batch) {
		err := wire.DecodeBatch(batch[:n], &into)
		if err == nil {
			t.Errorf("a batch cut to %d bytes decoded", n)
		}
		checked(batch[:n], err)
	}
	for i := range len(batch) * 8 {
		b := bytes.Clone(batch)
		b[i/8] ^= 1 << (i % 8)
		err := wire.DecodeBatch(b, &into)
		checked(b, err)
		if err != nil {
			continue
		}
		if again := wire.AppendBatch(nil, into.Host, into.Boot, into.Records); !bytes.Equal(again, b) {
			t.Errorf("bit %d flipped: decoded value encodes differently", i)
		}
	}
}

func TestEveryTruncationAndBitFlipOfABlock(t *testing.T) {
	enc := wire.AppendBlock(nil, ledger.Digest{}, sampleBlock())
	for n := range len(enc) {
		if _, err := wire.DecodeBlock(enc[:n]); err == nil {
			t.Errorf("a block cut to %d bytes decoded", n)
		}
	}
	want, err := wire.BlockDigest(ledger.Digest{}, enc)
	if err != nil {
		t.Fatal(err)
	}
	for i := range len(enc) * 8 {
		b := bytes.Clone(enc)
		b[i/8] ^= 1 << (i % 8)
		blk, err := wire.DecodeBlock(b)
		if err != nil {
			continue
		}
		if got, err := wire.BlockDigest(ledger.Digest{}, b); err == nil && got == blk.Digest && blk.Digest == want {
			t.Errorf("bit %d flipped: nothing noticed", i)
		}
	}
}

func TestDecodeReusesMemory(t *testing.T) {
	in := &wire.CommandBatch{Time: 5}
	for range 3 {
		in.Envelopes = append(in.Envelopes, ledger.Envelope{Command: sampleBatch()})
	}
	enc := wire.AppendCommandBatch(nil, in)
	var out wire.CommandBatch
	if got := testing.AllocsPerRun(100, func() {
		if err := wire.DecodeCommandBatch(enc, &out); err != nil {
			t.Fatal(err)
		}
	}); got != 0 {
		t.Errorf("decoding into the same value allocates %.1f times, want 0", got)
	}
	if diff := cmp.Diff(in, &out, cmpopts.IgnoreUnexported(wire.CommandBatch{})); diff != "" {
		t.Errorf("decoded differs (-want +got):\n%s", diff)
	}
	ub := sampleBatch()
	batch := wire.AppendBatch(nil, ub.Host, ub.Boot, ub.Records)
	var into ledger.UsageBatch
	if got := testing.AllocsPerRun(100, func() {
		if err := wire.DecodeBatch(batch, &into); err != nil {
			t.Fatal(err)
		}
	}); got != 0 {
		t.Errorf("decoding a batch into the same value allocates %.1f times, want 0", got)
	}
}

// A batch's signature is over its digest; one over the batch itself, as it was
// made at first, still counts. Neither counts for another batch or key.
func TestVerifyBatch(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	other := ed25519.NewKeyFromSeed(bytes.Repeat([]byte{1}, ed25519.SeedSize))
	batch := []byte("a batch")
	first := ed25519.Sign(key, []byte("joule usage batch v1\x00a batch"))
	now := ed25519.Sign(key, wire.BatchSigningBytes(batch))
	for name, tc := range map[string]struct {
		key       ed25519.PrivateKey
		batch     string
		signature []byte
		want      bool
	}{
		"version 1":                {key, "a batch", first, true},
		"version 2":                {key, "a batch", now, true},
		"of another batch":         {key, "b batch", now, false},
		"of another, version 1":    {key, "b batch", first, false},
		"of another key":           {other, "a batch", now, false},
		"cut short":                {key, "a batch", now[:63], false},
		"none":                     {key, "a batch", nil, false},
		"over the batch, labelled": {key, "a batch", ed25519.Sign(key, []byte("joule usage batch v2\x00a batch")), false},
	} {
		if got := wire.VerifyBatch(tc.key.Public().(ed25519.PublicKey), []byte(tc.batch), tc.signature); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}
