package journal

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"
	"strings"

	"github.com/klauspost/compress/zstd"

	"github.com/joulecloud/joule/settlement/ledger"
)

// A packed file is compressed or archived. It keeps its name, and its first bytes tell its form.
//
// A compressed file has a zstd frame for each chunk of the plain file, then its contents table in
// a skippable frame, so `zstd -d` restores the plain file. Of an archived file only a stub is
// left: stubMagic, a line with the name of the compressed file in the archive, and the same table.
const (
	chunkSize      = 64 << 10
	zstdMagic      = "\x28\xb5\x2f\xfd"
	skippableMagic = "\x50\x2a\x4d\x18"
	stubMagic      = "joule archive 1\n"

	contentsFixed   = 8 + 8 + 8 + digestSize + headerSize // frame header, size, last, digest, head
	chunkRefSize    = 4 + sha256.Size
	contentsTrailer = 4 + 4 // CRC-32C, length of the table
)

// contents is the table of a packed file. It has all that Open needs of a segment, so a server
// starts without the archive.
type contents struct {
	size   int64            // of the plain file
	last   uint64           // the segment's last block
	digest ledger.Digest    // of that block
	head   [headerSize]byte // the plain file's first bytes
	chunks []byte           // for each: where its frame ends, and the frame's SHA-256
}

func (c *contents) count() int { return len(c.chunks) / chunkRefSize }

// start is where a chunk's frame begins in the compressed file.
func (c *contents) start(chunk int) int64 {
	if chunk == 0 {
		return 0
	}
	return int64(binary.LittleEndian.Uint32(c.chunks[(chunk-1)*chunkRefSize:]))
}

func (c *contents) add(frame []byte) {
	end, sum := c.start(c.count())+int64(len(frame)), sha256.Sum256(frame)
	c.chunks = append(binary.LittleEndian.AppendUint32(c.chunks, uint32(end)), sum[:]...)
}

func (c *contents) matches(chunk int, frame []byte) bool {
	return sha256.Sum256(frame) == [sha256.Size]byte(c.chunks[chunk*chunkRefSize+4:])
}

// objectName names a file in the archive. It depends on every byte, so servers share equal
// files, and neither they nor other clusters overwrite a different one.
func (c *contents) objectName(path string) string {
	sum := sha256.Sum256(c.encode())
	return fmt.Sprintf("%s-%x.zst", strings.TrimSuffix(filepath.Base(path), ".jl"), sum[:16])
}

func (c *contents) encode() []byte {
	le, size := binary.LittleEndian, uint32(contentsFixed+len(c.chunks)+contentsTrailer)
	out := le.AppendUint32([]byte(skippableMagic), size-8)
	out = le.AppendUint64(le.AppendUint64(out, uint64(c.size)), c.last)
	out = append(append(append(out, c.digest[:]...), c.head[:]...), c.chunks...)
	return le.AppendUint32(le.AppendUint32(out, crc32.Checksum(out, castagnoli)), size)
}

// readContents reads the table at the end of a packed file.
func readContents(f io.ReaderAt, size int64, path string) (*contents, error) {
	le, damaged := binary.LittleEndian, &CorruptError{File: path, Reason: "the table at the file's end is damaged"}
	const least = int64(contentsFixed + chunkRefSize + contentsTrailer)
	if size < least {
		return nil, damaged
	}
	var length [4]byte
	if _, err := f.ReadAt(length[:], size-4); err != nil {
		return nil, err
	}
	n := int64(le.Uint32(length[:]))
	if n < least || n > size {
		return nil, damaged
	}
	b := make([]byte, n)
	if _, err := f.ReadAt(b, size-n); err != nil {
		return nil, err
	}
	body := b[:n-contentsTrailer]
	c := &contents{size: int64(le.Uint64(b[8:])), last: le.Uint64(b[16:]), digest: ledger.Digest(b[24:]),
		head: [headerSize]byte(b[24+digestSize:]), chunks: body[contentsFixed:]}
	if crc32.Checksum(body, castagnoli) != le.Uint32(b[len(body):]) || (c.size+chunkSize-1)/chunkSize != int64(c.count()) {
		return nil, damaged
	}
	for i := range c.count() {
		if frame := c.start(i+1) - c.start(i); frame <= 0 || frame > 2*chunkSize {
			return nil, damaged
		}
	}
	return c, nil
}

// writeCompressed writes a plain file's compressed form.
func writeCompressed(w io.Writer, plain Reader, meta indexMeta, throttle func() error) error {
	size, err := plain.Size()
	if err != nil {
		return err
	}
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(chunkSize))
	if err != nil {
		return err
	}
	c := contents{size: size, last: meta.first + uint64(meta.blocks) - 1, digest: meta.digest}
	var frame []byte
	chunk := make([]byte, chunkSize)
	for at := int64(0); at < size; at += chunkSize {
		chunk = chunk[:min(chunkSize, size-at)]
		if _, err := plain.ReadAt(chunk, at); err != nil {
			return err
		}
		if at == 0 {
			copy(c.head[:], chunk)
		}
		frame = encoder.EncodeAll(chunk, frame[:0])
		c.add(frame)
		if _, err := w.Write(frame); err != nil {
			return err
		}
		if err := throttle(); err != nil {
			return err
		}
	}
	_, err = w.Write(c.encode())
	return err
}

// sameBytes fails unless a copy begins with all the bytes of its original.
func sameBytes(original Reader, copied io.Reader, throttle func() error) error {
	size, err := original.Size()
	want, got := make([]byte, chunkSize), make([]byte, chunkSize)
	for at := int64(0); at < size && err == nil; at += chunkSize {
		n := min(chunkSize, size-at)
		_, wantErr := original.ReadAt(want[:n], at)
		_, gotErr := io.ReadFull(copied, got[:n])
		if err = errors.Join(wantErr, gotErr, throttle()); err == nil && !bytes.Equal(want[:n], got[:n]) {
			err = fmt.Errorf("the copy differs after offset %d", at)
		}
	}
	return err
}
