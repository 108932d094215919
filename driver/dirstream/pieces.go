package dirstream

import (
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path"
	"strings"

	"github.com/joulecloud/joule/internal/filetree"
)

// A stream of pieces fills a directory bit by bit. Unlike an archive, it can go on in the middle of a file, and
// writing a piece twice does no harm.

// The offsets of the pieces that AskForLinks writes.
const linksOffset, notLinkOffset = -1, -2

// pieceHeader comes before a piece's name and data.
type pieceHeader struct {
	NameBytes         uint16
	Offset, DataBytes int64
}

// WritePiece adds data for an offset of a file to a stream. A name that ends with a slash is a directory's.
func WritePiece(w io.Writer, name string, offset int64, data []byte) error {
	header, err := binary.Append(nil, binary.BigEndian, pieceHeader{uint16(len(name)), offset, int64(len(data))})
	if err != nil {
		return err
	}
	if _, err := w.Write(append(header, name...)); err != nil {
		return err
	}
	_, err = w.Write(data)
	return err
}

// AskForLinks makes the receiver call filetree.RestoreLinks, for all files but notLinks. Release 0.6 ignores these pieces.
func AskForLinks(w io.Writer, notLinks []string) error {
	for _, name := range notLinks {
		if err := WritePiece(w, name, notLinkOffset, nil); err != nil {
			return err
		}
	}
	return WritePiece(w, "./", linksOffset, nil)
}

// UnpackPieces writes a stream of pieces into dir, and never outside it.
func UnpackPieces(r io.Reader, dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	var notLinks []string
	for {
		var h pieceHeader
		err := binary.Read(r, binary.BigEndian, &h)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := unpackPiece(r, root, h, &notLinks); err != nil {
			return err
		}
	}
}

func unpackPiece(r io.Reader, root *os.Root, h pieceHeader, notLinks *[]string) error {
	nameBytes := make([]byte, h.NameBytes)
	if _, err := io.ReadFull(r, nameBytes); err != nil {
		return err
	}
	name := string(nameBytes)
	switch h.Offset {
	case notLinkOffset:
		*notLinks = append(*notLinks, name)
		return nil
	case linksOffset:
		return filetree.RestoreLinks(root, filetree.OneOf(*notLinks))
	}
	if err := root.MkdirAll(path.Dir(name), 0o777); err != nil {
		return err
	}
	if strings.HasSuffix(name, "/") {
		return nil
	}
	flags := os.O_WRONLY | os.O_CREATE
	if h.Offset == 0 { // an earlier try may have written a longer version of the object
		flags |= os.O_TRUNC
	}
	f, err := root.OpenFile(name, flags, 0o755) // a bucket doesn't say which objects are programs
	if err != nil {
		return err
	}
	_, err = io.CopyN(io.NewOffsetWriter(f, h.Offset), r, h.DataBytes)
	return errors.Join(err, f.Close())
}
