package volume

import (
	"crypto/md5"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"time"
)

// wasteMin is how much of a pack must be unused before its other pieces move to a new one, which frees the old one.
const wasteMin = 1 << 20

// ObjectHeader comes before each object of an upload's stream. The manifest is the last object.
type ObjectHeader struct {
	Object
	IsManifest bool
}

// Outcome ends a stream with the objects of several uploads. It follows an empty ObjectHeader, in JSON.
type Outcome struct {
	Skipped    string // why the files aren't fit for snapshots now; the stream then has no manifest
	Torn       string // why /checkpoint is left out
	IsSalvaged bool   // no command may resume from the snapshots
	IsFirst    bool   // the torn checkpoint has no predecessor
}

// Write ends the stream.
func (o Outcome) Write(out io.Writer) error {
	if err := binary.Write(out, binary.BigEndian, ObjectHeader{}); err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(o)
}

// uploadHeader begins the request for an upload. The Packs of its base snapshot follow.
type uploadHeader struct {
	Number uint64
	Packs  uint32
}

// UploadRequest returns the input of BeginUpload. The upload may reuse the packs of its base.
func UploadRequest(number uint64, base []Pack) []byte {
	request, _ := binary.Append(nil, binary.BigEndian, uploadHeader{number, uint32(len(base))}) // both have a fixed size
	request, _ = binary.Append(request, binary.BigEndian, base)
	return request
}

// Upload writes the stream of objects that make a new snapshot.
type Upload struct {
	*Copy
	Out    io.Writer // may be replaced between calls
	number uint64
	pack   []byte
	packed []Hash // the pieces in pack
	codec  codec
	ready  []readyEntry // in the order of a walk
}

// readyEntry is one that SendAhead has found unchanged and stored.
type readyEntry struct {
	name   string
	stamp  uint64
	pieces []Piece
}

// BeginUpload reads an UploadRequest.
func (c *Copy) BeginUpload(request io.Reader, out io.Writer) (*Upload, error) {
	var h uploadHeader
	if err := binary.Read(request, binary.BigEndian, &h); err != nil {
		return nil, err
	}
	packs := make([]Pack, min(h.Packs, packsMax))
	if err := binary.Read(request, binary.BigEndian, packs); err != nil {
		return nil, err
	}
	reusable := map[Object]bool{}
	for _, p := range packs {
		reusable[p.Object] = p.Used >= p.Size/4 || p.Size-p.Used < wasteMin
	}
	c.prepare()
	maps.DeleteFunc(c.stored, func(_ Hash, r Range) bool { return !reusable[r.Pack] })
	return &Upload{Copy: c, Out: out, number: h.Number}, nil
}

// SendAhead sends the files that haven't changed for a while, so that Capture has less to do while their writers are
// paused. It stops at the first file that vanishes.
func (u *Upload) SendAhead(quiet time.Duration) error {
	err := u.walk(func(e Entry, info fs.FileInfo) error {
		pieces, mustRead := u.recall(e)
		if !mustRead && u.isSeen(e) {
			u.ready = append(u.ready, readyEntry{e.Name, e.Stamp, pieces})
		}
		if !mustRead || e.Stamp == 0 || time.Since(info.ModTime()).Abs() < quiet {
			return nil
		}
		_, err := u.send(e, info)
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return u.closePack()
}

// Finish sends the remaining pieces and the manifest of a directory that doesn't change meanwhile.
func (u *Upload) Finish() (*Manifest, error) {
	if u.StampFile != "" {
		u.loadStamps()
	}
	c, err := u.Capture(nil)
	if err != nil {
		return nil, err
	}
	m, err := c.Finish()
	if err == nil && u.StampFile != "" {
		u.saveStamps(m)
	}
	return m, err
}

// sendManifest fills in where the pieces are stored, and ends the stream.
func (u *Upload) sendManifest(m *Manifest, isLong bool) error {
	if err := u.closePack(); err != nil {
		return err
	}
	for _, e := range m.Entries {
		u.locate(e.Pieces)
	}
	if isLong && !u.IsPlain {
		if err := u.sendParts(m); err != nil {
			return err
		}
	}
	stored := m.Encode(false)
	if len(stored) > ManifestBytesMax {
		return errTooLarge
	}
	_, err := u.writeObject(stored, true)
	return err
}

// recall returns an entry's known pieces. A file must be read if it has changed, or the bucket lacks one of them.
func (u *Upload) recall(e Entry) (_ []Piece, mustRead bool) {
	if !e.Mode.IsRegular() {
		return nil, false
	}
	seen := u.seen[e.Name]
	return seen.Pieces, e.Stamp == 0 || e.Stamp != seen.Stamp || slices.ContainsFunc(seen.Pieces, u.isMissing)
}

// isMissing reports whether the bucket lacks a piece in a form that this upload may use.
func (u *Upload) isMissing(p Piece) bool {
	p.Range = u.stored[p.Hash]
	return p.Length == 0 || u.IsPlain && p.isCompressed()
}

// send returns a file with its pieces, and sends those that the bucket lacks.
func (u *Upload) send(e Entry, info fs.FileInfo) (_ Entry, err error) {
	e.Pieces, err = u.read(e.Name, info.Size(), u.addPiece)
	if err == nil {
		u.seen[e.Name] = e
	}
	return e, err
}

// smallPackBytes is the size above which a pack gets all its memory at once.
const smallPackBytes = 64 << 10

func (u *Upload) addPiece(hash Hash, data []byte) error {
	if !u.isMissing(Piece{Hash: hash, Size: uint32(len(data))}) {
		return nil
	}
	if !u.IsPlain {
		data = u.codec.compress(data)
	}
	if len(u.pack)+len(data) > PackBytesMax {
		if err := u.flush(); err != nil {
			return err
		}
	}
	if len(u.pack)+len(data) > max(cap(u.pack), smallPackBytes) {
		u.pack = append(make([]byte, 0, PackBytesMax), u.pack...)
	}
	u.stored[hash] = Range{Offset: uint32(len(u.pack)), Length: uint32(len(data))} // flush adds the pack
	u.pack, u.packed = append(u.pack, data...), append(u.packed, hash)
	return nil
}

// closePack also frees the pack's memory, because a task may have many uploads at once.
func (u *Upload) closePack() error {
	err := u.flush()
	u.pack, u.codec = nil, codec{}
	return err
}

func (u *Upload) flush() error {
	if len(u.pack) == 0 {
		return nil
	}
	pack, err := u.writeObject(u.pack, false)
	for _, hash := range u.packed {
		u.stored[hash] = Range{pack, u.stored[hash].Offset, u.stored[hash].Length}
	}
	u.pack, u.packed = u.pack[:0], u.packed[:0]
	return err
}

func (u *Upload) writeObject(data []byte, isManifest bool) (Object, error) {
	o := Object{u.number, md5.Sum(data), uint32(len(data))}
	err := binary.Write(u.Out, binary.BigEndian, ObjectHeader{o, isManifest})
	if err == nil {
		_, err = u.Out.Write(data)
	}
	if err != nil {
		return o, fmt.Errorf("send the snapshot: %w", err)
	}
	return o, nil
}
