package wire

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"

	"lukechampine.com/blake3"

	"github.com/joulecloud/joule/settlement/ledger"
)

// A snapshot is its magic, its version, the head, the tables of ledger.State in
// its order, the owner's extra bytes, an empty frame, and the SHA-256 of all
// before it. All but the first and the last of these are in frames: a length
// (uint32) and as many bytes. A table's rows stand one behind the other in
// frames of its own, each of which ends with the first row that brings it to
// frameBytes.
//
// A snapshot is written in the lowest version that can hold the state. Servers of different
// releases so make the same snapshots and hashes until a new feature is used.
const (
	snapshotMagic   = "JOULESNP"
	snapshotVersion = 3
	frameBytes      = 64 << 10
	frameMax        = 1 << 20

	snapshotPools    = 4  // adds a second head, pools and devices
	snapshotRefusals = 5  // adds refusals that expire, and corrections of deposits
	snapshotSized    = 6  // adds whether a pool is sized
	snapshotRevised  = 7  // adds the revised rules and debts
	snapshotExtras   = 8  // adds the extra dimensions of offers and leases
	snapshotOrders   = 9  // adds people, orders and the rules for them
	snapshotWeb      = 10 // adds web sessions, invoices, invitations, payout addresses, claims, GPU offers, receivers, and customers' statuses and credit lines
	snapshotMemos    = 11 // adds pools' memos and started payouts
	snapshotScoped   = 12 // adds the second revision, restrictions of payouts, recoveries, and the invoices that credit notes reduce
	snapshotMarket   = 13 // adds the records of hosts, and earned stake
	snapshotForgets  = 14 // leaves out what is forgotten
	snapshotAmended  = 15 // adds the amendment of the second revision
	snapshotHolds    = 16 // adds the holds on suppliers' earnings
	snapshotChecked  = 17 // adds leases' caps, and customers' reports of leases
	snapshotLocated  = 18 // adds hosts' locations
	snapshotDollars  = 19 // adds the number of the revision, claims and sales for USD, suspended suppliers, standbys' caps and leases' deadlines
	snapshotClaims   = 20 // adds leases' unclaimed earnings, and the periods of suppliers' claims
	snapshotUndo     = 21 // adds what fines found when they were issued
)

// ErrSnapshotDigest is returned for a snapshot whose bytes are not those that
// were written.
var ErrSnapshotDigest = errors.New("snapshot digest does not match its bytes")

// WriteSnapshot writes the whole ledger, idempotency keys and their results
// included, and extra, which is opaque. The ledger may not change meanwhile.
func WriteSnapshot(w io.Writer, l *ledger.Ledger, extra []byte) error {
	return WriteState(w, l.State(), extra)
}

// WriteState is WriteSnapshot of a state, which may be that of a capture.
func WriteState(w io.Writer, st *ledger.State, extra []byte) error {
	sum := sha256.New()
	if err := writeState(io.MultiWriter(w, sum), st, extra); err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	if _, err := w.Write(sum.Sum(nil)); err != nil {
		return fmt.Errorf("write snapshot digest: %w", err)
	}
	return nil
}

// HashState is the BLAKE3 of a snapshot of the state, up to its digest.
func HashState(st *ledger.State) (hash [32]byte) {
	sum := blake3.New(len(hash), nil)
	_ = writeState(sum, st, nil) // a hash can't fail
	sum.Sum(hash[:0])
	return hash
}

// writeState writes a snapshot up to its digest.
func writeState(w io.Writer, st *ledger.State, extra []byte) error {
	s := &snapshotWriter{w: bufio.NewWriterSize(w, 64<<10)}
	_, _ = s.w.WriteString(snapshotMagic)
	version := versionOf(st)
	_ = s.w.WriteByte(version)

	c := contentsOf(st, version)
	c.extra = uint64(len(extra))
	s.frame(appendFields(nil, c))
	if version >= snapshotPools {
		s.frame(appendFields(nil, secondHead{c}))
	}
	for _, t := range slices.Concat(c.lists, c.pools, c.streams, c.refused, c.last) {
		t.write(s)
	}
	for len(extra) > 0 {
		n := min(len(extra), frameBytes)
		s.frame(extra[:n])
		extra = extra[n:]
	}
	s.frame(nil)
	return s.w.Flush()
}

// snapshotWriter leaves its write errors to bufio, which keeps the first.
type snapshotWriter struct {
	w *bufio.Writer

	fields ledger.Fields // of the rows of a frame
}

func (s *snapshotWriter) frame(b []byte) {
	var n [4]byte
	binary.LittleEndian.PutUint32(n[:], uint32(len(b)))
	_, _ = s.w.Write(n[:])
	_, _ = s.w.Write(b)
}

// ReadSnapshot is the inverse of WriteSnapshot. r must hold the snapshot and
// nothing more. A snapshot of another version is ErrUnknownVersion, one whose
// digest is wrong ErrSnapshotDigest, unless the damage shows earlier.
func ReadSnapshot(r io.Reader) (*ledger.Ledger, []byte, error) {
	s := &snapshotReader{r: bufio.NewReaderSize(r, 64<<10), sum: sha256.New()}
	l, extra, err := s.read()
	if s.err != nil { // what went wrong first
		err = s.err
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read snapshot: %w", err)
	}
	return l, extra, nil
}

type snapshotReader struct {
	r   *bufio.Reader
	sum hash.Hash
	buf []byte
	off int
	err error
}

// bytes reads the next n bytes into s.buf, which grows no faster than the
// bytes arrive.
func (s *snapshotReader) bytes(what string, n int) []byte {
	if s.err != nil {
		return nil
	}
	if cap(s.buf) < n {
		s.buf = make([]byte, n)
	}
	s.buf = s.buf[:n]
	if _, err := io.ReadFull(s.r, s.buf); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		s.err = fmt.Errorf("%s at offset %d: %w", what, s.off, err)
		return nil
	}
	s.off += n
	s.sum.Write(s.buf)
	return s.buf
}

// frame reads the next frame and decodes it whole.
func (s *snapshotReader) frame(what string, decode func(d *decoder)) bool {
	head := s.bytes(what, 4)
	if s.err != nil {
		return false
	}
	n := binary.LittleEndian.Uint32(head)
	if n > frameMax {
		s.err = fmt.Errorf("%s at offset %d: frame of %d bytes, at most %d", what, s.off-4, n, frameMax)
		return false
	}
	at := s.off
	d := decoder{what: "snapshot", base: at, b: s.bytes(what, int(n))}
	if s.err != nil {
		return false
	}
	d.Push(what)
	decode(&d)
	s.err = d.end()
	return s.err == nil
}

func (s *snapshotReader) read() (*ledger.Ledger, []byte, error) {
	magic := s.bytes("magic", len(snapshotMagic)+1)
	if s.err != nil {
		return nil, nil, s.err
	}
	if !bytes.Equal(magic[:len(snapshotMagic)], []byte(snapshotMagic)) {
		return nil, nil, fmt.Errorf("magic is %q, want %q", magic[:len(snapshotMagic)], snapshotMagic)
	}
	version := magic[len(snapshotMagic)]
	if version < snapshotVersion || version > snapshotUndo {
		return nil, nil, &DecodeError{What: "snapshot", Field: "version", Offset: len(snapshotMagic),
			Reason: fmt.Sprintf("got %d, want %d to %d", version, snapshotVersion, snapshotUndo), err: ErrUnknownVersion}
	}
	st := new(ledger.State)
	c := contentsOf(st, version)
	s.frame("head", func(d *decoder) { d.read(c) })
	if version >= snapshotPools {
		s.frame("second head", func(d *decoder) { d.read(secondHead{c}) })
	}
	for _, t := range slices.Concat(c.lists, c.pools) {
		t.read(s)
	}
	if s.err != nil {
		return nil, nil, s.err
	}
	if least := versionOf(st); version != least { // a state has one form
		return nil, nil, &DecodeError{What: "snapshot", Field: "version", Offset: len(snapshotMagic),
			Reason: fmt.Sprintf("got %d for a state that needs %d", version, least)}
	}
	for _, t := range slices.Concat(c.streams, c.refused, c.last) {
		t.read(s)
	}
	l, err := ledger.FromState(st)
	if err != nil || s.err != nil {
		return nil, nil, errors.Join(s.err, err)
	}
	extra, err := s.tail(c.extra)
	return l, extra, err
}

// tail reads the extra bytes, the empty frame, and the digest.
func (s *snapshotReader) tail(size uint64) ([]byte, error) {
	var extra []byte
	for left := size; left > 0; left = size - uint64(len(extra)) {
		if !s.frame("extra", func(d *decoder) {
			if n := d.left(); uint64(n) != min(left, frameBytes) {
				d.fail("length", d.off, nil, "got %d bytes, want %d", n, min(left, frameBytes))
			}
			extra = append(extra, d.Take("bytes", d.left())...)
		}) {
			return nil, s.err
		}
	}
	if !s.frame("end", func(*decoder) {}) {
		return nil, s.err
	}
	want := s.sum.Sum(nil)
	got := s.bytes("digest", len(want))
	if s.err != nil {
		return nil, s.err
	}
	if !bytes.Equal(got, want) {
		return nil, ErrSnapshotDigest
	}
	if _, err := s.r.ReadByte(); !errors.Is(err, io.EOF) {
		return nil, errors.Join(fmt.Errorf("trailing bytes at offset %d", s.off), err)
	}
	return extra, nil
}
