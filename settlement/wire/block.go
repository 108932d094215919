package wire

import (
	"crypto/sha256"
	"encoding/binary"

	"lukechampine.com/blake3"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
)

// A block that has compact records is of version 3: its digest is the BLAKE3 over the
// previous block's digest and the BLAKE3 of its encoding. That is quick on every
// processor: SHA-256 takes seven times as long where there are no instructions for it.
// What is in a block says its version, so that all servers make the same one of a log
// entry.
const (
	blockVersion        = 2
	compactBlockVersion = 3
)

const digestSize = len(ledger.Digest{})

// Block is one applied command batch as the journal keeps it: what was asked,
// what came of it, and the entries that it made. Digest is the SHA-256, but for
// compactBlockVersion, over the previous block's digest (zero for the first) and
// the block's encoding without its digest, so that it stands for the whole
// history up to here.
type Block struct {
	Seq       uint64 // dense from 1
	Index     uint64 // of the Raft log
	Time      ledger.Time
	Envelopes []ledger.Envelope
	Results   []ledger.Result // one per envelope
	Entries   []ledger.Entry
	Digest    ledger.Digest
}

// AppendBlock appends the block's bytes after computing and setting b.Digest.
func AppendBlock(dst []byte, prev ledger.Digest, b *Block) []byte {
	return appendDigest(AppendBlockBody(dst, b), len(dst), prev, b)
}

// AppendAppliedBlock is AppendBlock where b.Envelopes were decoded from batch,
// the bytes of a command batch: they are copied instead of made again.
func AppendAppliedBlock(dst []byte, prev ledger.Digest, b *Block, batch []byte) []byte {
	return appendDigest(appendBody(dst, b, batch[commandBatchHead:]), len(dst), prev, b)
}

// AppendBlockBody appends the block's bytes but for the digest, which stands at their
// end.
func AppendBlockBody(dst []byte, b *Block) []byte { return appendBody(dst, b, nil) }

func appendBody(dst []byte, b *Block, envelopes []byte) []byte {
	dst = append(dst, blockVersionOf(b))
	dst = appendU64(dst, b.Seq)
	dst = appendU64(dst, b.Index)
	dst = appendI64(dst, int64(b.Time))
	if envelopes != nil {
		dst = append(dst, envelopes...)
	} else {
		dst = appendEnvelopes(dst, b.Envelopes)
	}
	return appendBlockEntries(appendBlockResults(dst, b), b)
}

// appendDigest ends the block that begins at start.
func appendDigest(dst []byte, start int, prev ledger.Digest, b *Block) []byte {
	b.Digest = digestOf(prev, dst[start:])
	return append(dst, b.Digest[:]...)
}

func blockVersionOf(b *Block) byte {
	for i := range b.Envelopes {
		if batch, ok := b.Envelopes[i].Command.(*ledger.UsageBatch); ok && batch.Compact() {
			return compactBlockVersion
		}
	}
	return blockVersion
}

func digestOf(prev ledger.Digest, body []byte) ledger.Digest {
	if ByBLAKE3(body) {
		sum := blake3.Sum256(body)
		return blake3.Sum256(append(prev[:], sum[:]...))
	}
	h := sha256.New()
	h.Write(prev[:])
	h.Write(body)
	var d ledger.Digest
	h.Sum(d[:0])
	return d
}

// BlockDigest computes the digest that the encoded block should carry when it
// follows the block with digest prev. It reads no more of the block than its
// version.
func BlockDigest(prev ledger.Digest, encoded []byte) (ledger.Digest, error) {
	d := decoder{what: "block", b: encoded}
	d.blockVersion()
	if d.err == nil && d.left() < digestSize {
		d.fail("digest", d.off, nil, "needs %d bytes, %d left", digestSize, d.left())
	}
	if d.err != nil {
		return ledger.Digest{}, d.err
	}
	return digestOf(prev, encoded[:len(encoded)-digestSize]), nil
}

// DecodeBlock is the inverse of AppendBlock. It does not check the digest: see
// BlockDigest.
func DecodeBlock(b []byte) (*Block, error) { return new(BlockDecoder).Decode(b) }

// BlockDecoder decodes one block after another into the same memory: each is good
// until the next.
type BlockDecoder struct {
	block   Block
	reader  *fieldReader
	results parts[ledger.RecordResult]
	usages  parts[ledger.Usage]
}

// parts is memory that slices are cut of.
type parts[T any] struct{ all, free []T }

// reset takes back everything that was cut.
func (p *parts[T]) reset() { p.free = p.all }

// cut returns n values, which may be old ones.
func (p *parts[T]) cut(n int) []T {
	if len(p.free) < n {
		p.all = make([]T, max(n, 16, min(2*len(p.all), 1<<16)))
		p.free = p.all
	}
	out := p.free[:n:n]
	p.free = p.free[n:]
	return out
}

// Decode is DecodeBlock into the decoder's memory.
func (m *BlockDecoder) Decode(b []byte) (*Block, error) {
	d := decoder{what: "block", b: b, reader: m.reader, block: m}
	if d.reader != nil {
		d.reader.from, d.reader.texts = 0, ""
	}
	defer func() {
		if m.reader = d.reader; m.reader != nil {
			m.reader.b = nil // it is the caller's
		}
	}()
	m.results.reset()
	m.usages.reset()
	blk := &m.block
	blk.Results, blk.Entries = blk.Results[:0], blk.Entries[:0]
	version := d.blockVersion()
	blk.Seq = d.u64("seq")
	blk.Index = d.u64("index")
	blk.Time = ledger.Time(d.i64("time"))
	blk.Envelopes = d.envelopes(blk.Envelopes)
	d.blockResults(blk)
	d.blockEntries(blk)
	copy(blk.Digest[:], d.Take("digest", digestSize))
	if want := blockVersionOf(blk); d.err == nil && version != want {
		d.fail("version", 0, nil, "got %d for records that need %d", version, want)
	}
	if err := d.end(); err != nil {
		return nil, err
	}
	return blk, nil
}

func (d *decoder) blockVersion() byte {
	version := byte(blockVersion)
	if d.left() > 0 && d.b[d.off] == compactBlockVersion {
		version = compactBlockVersion
	}
	d.version("version", version)
	return version
}

// ByBLAKE3 says whether an encoded block's digest is a BLAKE3, and not a SHA-256.
func ByBLAKE3(encoded []byte) bool { return len(encoded) > 0 && encoded[0] == compactBlockVersion }

// BlockSeq reads no more of an encoded block than its sequence; 0 where the bytes
// are too few for one.
func BlockSeq(encoded []byte) uint64 {
	const at = 1 // behind the version
	if len(encoded) < at+8 {
		return 0
	}
	return binary.LittleEndian.Uint64(encoded[at:])
}

const (
	resultSizeMin    = 2 + 4 + 8 + 1 + 4
	recordResultSize = 8 + 8 + 1 + 1 + 8
)

func appendResult(dst []byte, r *ledger.Result) []byte {
	dst = appendU16(dst, uint16(r.Code))
	dst = appendStr(dst, r.Msg)
	dst = appendU64(dst, r.ID)
	dst = appendGrant(dst, r.Lease)
	dst = appendU32(dst, uint32(len(r.Records)))
	for i := range r.Records {
		rec := &r.Records[i]
		dst = appendU64(dst, uint64(rec.Lease))
		dst = appendU64(dst, rec.Seq)
		dst = append(dst, byte(rec.Status), byte(rec.Stop))
		dst = appendI64(dst, int64(rec.Charged))
	}
	return dst
}

func (d *decoder) result(r *ledger.Result) {
	r.Code = ledger.Code(d.u16("code"))
	r.Msg = d.Text("msg")
	r.ID = d.u64("id")
	r.Lease = d.grant()
	n := d.Count("records", recordResultSize)
	if n == 0 {
		return
	}
	r.Records = make([]ledger.RecordResult, n)
	d.Push("records")
	for i := 0; i < n && d.err == nil; i++ {
		d.At(i)
		r.Records[i] = ledger.RecordResult{Lease: ledger.LeaseID(d.u64("lease")), Seq: d.u64("seq"),
			Status: ledger.RecordStatus(d.u8("status")), Stop: ledger.CloseReason(d.u8("stop")),
			Charged: ledger.NUSD(d.i64("charged"))}
	}
	d.Pop()
}

func appendGrant(dst []byte, g *ledger.LeaseGrant) []byte {
	dst = appendBool(dst, g != nil)
	if g == nil {
		return dst
	}
	dst = appendU64(dst, uint64(g.Lease))
	dst = appendPrices(dst, &g.Prices)
	dst = appendU32(dst, g.Epoch)
	return appendI64(dst, g.Hold)
}

func (d *decoder) grant() *ledger.LeaseGrant {
	if !d.bool("lease") {
		return nil
	}
	return &ledger.LeaseGrant{Lease: ledger.LeaseID(d.u64("lease.id")), Prices: d.prices("lease.prices"),
		Epoch: d.u32("lease.epoch"), Hold: d.i64("lease.hold")}
}

func appendPrices(dst []byte, p *ledger.Prices) []byte {
	v := p.Vector()
	for _, price := range v[:dimension.Core] {
		dst = appendI64(dst, price)
	}
	return dst
}

func (d *decoder) prices(field string) ledger.Prices {
	var v dimension.Prices
	for i := range dimension.Core {
		v[i] = d.i64(field)
	}
	return ledger.PricesOf(v)
}
