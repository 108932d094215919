package volume

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/md5"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"lukechampine.com/blake3"

	"github.com/joulecloud/joule/internal/filetree"
)

// Limits of one snapshot.
const (
	EntriesMax       = 1_000_000
	PackBytesMax     = 8 << 20
	ManifestBytesMax = 64 << 20

	packsMax     = 250_000
	piecesMax    = 2_000_000
	nameBytesMax = 4096
	textBytesMax = 256 << 20 // of all names and links
)

var errTooLarge = fmt.Errorf("a snapshot can have at most %d files and about 1 TiB", EntriesMax)

// Object is a pack of pieces, or a manifest. Its name has its MD5, which the bucket checks, so that a signed request
// can't replace it with other data. Its name has its upload's number too, so that a clean-up can spare that upload.
type Object struct {
	Upload uint64
	MD5    [md5.Size]byte
	Size   uint32
}

func (o Object) String() string { return fmt.Sprintf("%d-%x-%d", o.Upload, o.MD5, o.Size) }

// ParseObject is the inverse of String.
func ParseObject(name string) (o Object, _ error) {
	upload, rest, _ := strings.Cut(name, "-")
	sumText, sizeText, _ := strings.Cut(rest, "-")
	// A part that can't be read is written differently below.
	o.Upload, _ = strconv.ParseUint(upload, 10, 64)
	size, _ := strconv.ParseUint(sizeText, 10, 32)
	sum, _ := hex.DecodeString(sumText)
	o.Size = uint32(size)
	copy(o.MD5[:], sum)
	if o.String() != name || size == 0 || size > ManifestBytesMax {
		return o, fmt.Errorf("%.100q is no object of a volume", name)
	}
	return o, nil
}

// Range is a part of a pack.
type Range struct {
	Pack           Object
	Offset, Length uint32
}

// IsValid reports whether the range has data, and lies within a pack.
func (r Range) IsValid() bool {
	return r.Length > 0 && r.Pack.Size <= PackBytesMax && uint64(r.Offset)+uint64(r.Length) <= uint64(r.Pack.Size)
}

// Hash is a BLAKE3 hash.
type Hash [32]byte

// Piece is a part of a file. Its Range holds zstd if it is shorter than Size, and otherwise the data itself.
type Piece struct {
	Hash Hash
	Range
	Size uint32
}

func (p Piece) isCompressed() bool { return p.Length != p.Size }

func (p Piece) isMalformed() bool { return !p.IsValid() || p.Length > p.Size || p.Size > pieceBytesMax }

// Entry is a file, directory or symbolic link.
type Entry struct {
	Name    string // with slashes
	Link    string
	Mode    fs.FileMode
	ModTime int64  // in nanoseconds since 1970
	Stamp   uint64 // see Copy.Stamp; 0 in the bucket
	Pieces  []Piece
}

// Summary begins a manifest. A server reads no further.
type Summary struct {
	Files, Bytes uint64
	Content      Hash // of names, modes and data, but not of times
	Packs        []Pack
}

// Pack is an object that a snapshot needs, and how many of its bytes.
type Pack struct {
	Object
	Used uint32
}

// Manifest lists a snapshot's entries, each directory before its content.
type Manifest struct {
	Entries []Entry
	Parts   []Piece // that hold the entries in the bucket; none: the manifest itself does
}

// A manifest is stored in gzip, as these structures in big-endian byte order: a manifestHeader and its Packs, then
// for each entry an entryHeader, its name, its link and its Pieces. In the plain format, which release 0.6 reads,
// those are plainPieces. The compressed format has compressedMark, the number of Parts and the Parts before the entries.
type (
	manifestHeader struct {
		Magic        [8]byte
		Files, Bytes uint64
		Content      Hash
		Packs        uint32
	}
	entryHeader struct {
		Mode                 fs.FileMode
		ModTime              int64
		Stamp                uint64
		NameBytes, LinkBytes uint16
		Pieces               uint32
	}
	plainPiece struct {
		Hash Hash
		Range
	}
)

var magic = [8]byte{'j', 'o', 'u', 'l', 'e', 'v', 'o', '1'}

// compressedMark looks to release 0.6 like an entry with a forbidden name, which its readers print. Another magic
// would keep its servers from reading the summary, and so from cleaning up.
func compressedMark() []byte {
	return Entry{Name: "/ This snapshot is intact, but Joule 0.6 can't read its format. Upgrade this client or host. /"}.appendTo(nil, true)
}

// Summary adds up the entries.
func (m *Manifest) Summary() Summary { return m.summaryAs(hashedUnicode) }

func (m *Manifest) summaryAs(unicodeVersion string) (s Summary) {
	content := blake3.New(len(s.Content), nil)
	places := map[Object]int{}
	use := func(r Range) {
		if _, isListed := places[r.Pack]; !isListed {
			places[r.Pack] = len(s.Packs)
			s.Packs = append(s.Packs, Pack{Object: r.Pack})
		}
		pack := &s.Packs[places[r.Pack]]
		pack.Used = min(pack.Used+r.Length, pack.Size)
	}
	for _, e := range m.Entries {
		s.Files++
		name, link := quoteAs(unicodeVersion, e.Name), quoteAs(unicodeVersion, e.Link)
		_, _ = fmt.Fprintf(content, "%s %s %d %d\n", name, link, e.Mode, len(e.Pieces)) // a hash takes every write
		for _, p := range e.Pieces {
			_, _ = content.Write(p.Hash[:])
			s.Bytes += uint64(p.Size)
			use(p.Range)
		}
	}
	for _, p := range m.Parts {
		use(p.Range)
	}
	content.Sum(s.Content[:0])
	return s
}

// Encode returns the stored form. The same entries give the same bytes. The form with stamps is for a local file,
// so it has the entries even if there are Parts.
func (m *Manifest) Encode(withStamps bool) []byte {
	var out bytes.Buffer
	zipped, _ := gzip.NewWriterLevel(&out, gzip.BestSpeed) // fails only for an unknown level
	put := func(values ...any) {
		for _, v := range values {
			_ = binary.Write(zipped, binary.BigEndian, v) // each has a fixed size, and a buffer takes every write
		}
	}
	s := m.Summary()
	put(manifestHeader{magic, s.Files, s.Bytes, s.Content, uint32(len(s.Packs))}, s.Packs)
	isPlain := m.isPlain()
	if !isPlain {
		put(compressedMark(), uint32(len(m.Parts)), m.Parts)
	}
	entries := m.Entries
	if len(m.Parts) > 0 && !withStamps {
		entries = nil
	}
	var encoded []byte
	for _, e := range entries {
		if !withStamps {
			e.Stamp = 0
		}
		encoded = e.appendTo(encoded[:0], isPlain)
		put(encoded)
	}
	_ = zipped.Close()
	return out.Bytes()
}

func (m *Manifest) isPlain() bool {
	return len(m.Parts) == 0 && !slices.ContainsFunc(m.Entries, func(e Entry) bool { return slices.ContainsFunc(e.Pieces, Piece.isCompressed) })
}

func (e Entry) appendTo(out []byte, isPlain bool) []byte {
	h := entryHeader{e.Mode, e.ModTime, e.Stamp, uint16(len(e.Name)), uint16(len(e.Link)), uint32(len(e.Pieces))}
	out, _ = binary.Append(out, binary.BigEndian, h) // it has a fixed size, as pieces do
	out = append(out, e.Name+e.Link...)
	for _, p := range e.Pieces {
		out, _ = binary.Append(out, binary.BigEndian, plainPiece{p.Hash, p.Range})
		if !isPlain {
			out = binary.BigEndian.AppendUint32(out, p.Size)
		}
	}
	return out
}

// ErrDamaged marks a manifest or piece that its writer has got wrong.
var ErrDamaged = errors.New("the snapshot is damaged")

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrDamaged, fmt.Errorf(format, args...))
}

// ReadSummary reads the beginning of a stored manifest.
func ReadSummary(stored io.Reader) (Summary, error) {
	s, _, err := readSummary(stored)
	return s, err
}

func readSummary(stored io.Reader) (s Summary, rest *bufio.Reader, _ error) {
	zipped, err := gzip.NewReader(stored)
	if err != nil {
		return s, nil, damaged("its manifest: %w", err)
	}
	rest = bufio.NewReader(zipped)
	var h manifestHeader
	if binary.Read(rest, binary.BigEndian, &h) != nil || h.Magic != magic {
		return s, nil, damaged("its manifest has an unknown format")
	}
	if h.Files > EntriesMax || h.Packs > packsMax {
		return s, nil, damaged("%w", errTooLarge)
	}
	s = Summary{h.Files, h.Bytes, h.Content, make([]Pack, h.Packs)}
	if err := binary.Read(rest, binary.BigEndian, s.Packs); err != nil {
		return s, nil, damaged("its manifest: %w", err)
	}
	return s, rest, nil
}

// Decode reads and checks a manifest that holds its entries. They lie in one tree, and add up to its summary.
func Decode(stored []byte) (*Manifest, error) { return decode(stored, nil) }

// decode takes the entries from the stored parts, if the manifest has any and in isn't nil.
func decode(stored []byte, in io.Reader) (*Manifest, error) {
	claimed, r, err := readSummary(bytes.NewReader(stored))
	if err != nil {
		return nil, err
	}
	isPlain := !skipMark(r)
	m := &Manifest{}
	if !isPlain {
		m.Parts, err = readParts(r)
		if err != nil {
			return nil, err
		}
	}
	if len(m.Parts) > 0 && in != nil {
		r = bufio.NewReader(&partsReader{in: in, parts: m.Parts})
	}
	types := map[string]fs.FileMode{".": fs.ModeDir}
	var used budget
	for range claimed.Files {
		e, err := readEntry(r, &used, isPlain)
		if err != nil {
			return nil, damaged("its manifest: %w", err)
		}
		if err := e.check(types); err != nil {
			return nil, damaged("%.200q %w", e.Name, err)
		}
		types[e.Name] = e.Mode.Type()
		m.Entries = append(m.Entries, e)
	}
	if _, err := r.ReadByte(); !errors.Is(err, io.EOF) { // an unread part would be trusted without a check
		return nil, damaged("its manifest doesn't end after its files")
	}
	if !m.Summary().equal(claimed) && !m.summaryAs(go126Unicode).equal(claimed) {
		return nil, damaged("its manifest's summary doesn't match its files")
	}
	return m, nil
}

// skipMark reads compressedMark if that comes next, and reports whether it did.
func skipMark(r *bufio.Reader) bool {
	mark := compressedMark()
	next, _ := r.Peek(len(mark)) // a plain manifest may be shorter
	if !bytes.Equal(next, mark) {
		return false
	}
	_, _ = r.Discard(len(mark)) // it is in the buffer
	return true
}

func (s Summary) equal(other Summary) bool {
	return s.Bytes == other.Bytes && s.Content == other.Content && slices.Equal(s.Packs, other.Packs)
}

// budget counts what a manifest needs in memory.
type budget struct{ entries, pieces, textBytes int64 }

func (b *budget) add(pieces, textBytes int64) error {
	b.entries++
	b.pieces += pieces
	b.textBytes += textBytes
	if b.entries > EntriesMax || b.pieces > piecesMax || b.textBytes > textBytesMax {
		return errTooLarge
	}
	return nil
}

func readEntry(r io.Reader, used *budget, isPlain bool) (e Entry, _ error) {
	var h entryHeader
	if err := binary.Read(r, binary.BigEndian, &h); err != nil {
		return e, err
	}
	text := make([]byte, int(h.NameBytes)+int(h.LinkBytes))
	if err := used.add(int64(h.Pieces), int64(len(text))); err != nil {
		return e, err
	}
	if _, err := io.ReadFull(r, text); err != nil {
		return e, err
	}
	e = Entry{string(text[:h.NameBytes]), string(text[h.NameBytes:]), h.Mode, h.ModTime, h.Stamp, make([]Piece, h.Pieces)}
	if !isPlain {
		return e, binary.Read(r, binary.BigEndian, e.Pieces)
	}
	for i := range e.Pieces {
		var p plainPiece
		if err := binary.Read(r, binary.BigEndian, &p); err != nil {
			return e, err
		}
		e.Pieces[i] = Piece{p.Hash, p.Range, p.Length}
	}
	return e, nil
}

// check judges an entry, given the types of those before it.
func (e Entry) check(types map[string]fs.FileMode) error {
	_, isRepeated := types[e.Name]
	isPlain := e.Name == path.Clean(e.Name) && path.Base(e.Name) != ".." && !strings.ContainsRune(e.Name, 0) && len(e.Name) <= nameBytesMax
	switch {
	case !isPlain || types[path.Dir(e.Name)] != fs.ModeDir || strings.HasPrefix(path.Base(e.Name), filetree.StagePrefix):
		return errors.New("is no name inside the directory")
	case isRepeated:
		return errors.New("is listed twice")
	case e.Mode != storedMode(e.Mode), (e.Mode.Type() == fs.ModeSymlink) != (e.Link != ""), !e.Mode.IsRegular() && len(e.Pieces) > 0:
		return errors.New("is no plain file, directory or link")
	case slices.ContainsFunc(e.Pieces, Piece.isMalformed):
		return errors.New("has a piece outside its pack")
	}
	return nil
}

// storedMode keeps the permissions, apart from those that would lock out the owner.
func storedMode(mode fs.FileMode) fs.FileMode {
	switch mode.Type() {
	case fs.ModeDir:
		return fs.ModeDir | mode.Perm() | 0o700
	case fs.ModeSymlink:
		return fs.ModeSymlink
	}
	return mode.Perm() | 0o600
}
