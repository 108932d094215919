package transfer

import (
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"regexp"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/filetree"
	"github.com/joulecloud/joule/internal/presigned"
)

// inProgress is how much of the input the task has written.
type inProgress struct {
	Pieces  int    `json:"pieces"`
	Listing string `json:"listing"` // a hash of the listing, up to the last piece's object
	MD5     []byte `json:"md5"`     // the state of that object's checksum
}

// download is one try at copying the input.
type download struct {
	*Run
	resumed inProgress // what earlier tries have done

	// The listing's goroutine owns these.
	pieces       int
	bytes        int64
	listing      hash.Hash
	hasLinks     bool
	notLinks     []string        // the plain files whose names have the suffix of links
	oddNames     map[string]bool // the files for which two keys can stand
	oddNameBytes int

	// The piece whose turn it is owns these.
	written inProgress
	sum     hash.Hash // MD5, because ETags are
	to      *input    // nil: no request is running
	since   time.Time
	shown   *filetree.Progress
}

// download copies the input into the task, apart from the pieces that it has already.
func (r *Run) download(ctx context.Context) error {
	d := &download{Run: r, resumed: r.state.In, oddNames: map[string]bool{}, listing: sha256.New(), sum: md5.New(), shown: r.newProgress(ctx, "--in")}
	if d.resumed.Pieces > 0 {
		if err := d.sum.(encoding.BinaryUnmarshaler).UnmarshalBinary(d.resumed.MD5); err != nil {
			return err
		}
	}
	err := r.inParallel(ctx, func(p *presigned.Pipeline) error {
		return r.s3.list(p.Ctx, bucket.In, func(o listed) error { return d.addObject(ctx, p, o) })
	})
	switch {
	case err != nil && d.to != nil:
		_ = d.to.finish() // the next try writes these pieces again
		return err
	case err != nil:
		return err
	case d.pieces == 0:
		return presigned.Finalf("the bucket has no object below this prefix, which must be a directory")
	case d.pieces < d.resumed.Pieces:
		return presigned.ErrChanged
	}
	if err := d.commit(); err != nil || !d.hasLinks {
		return err
	}
	return r.restoreLinks(ctx, d.notLinks)
}

// restoreLinks comes after the last object, so that none is written through a link.
func (r *Run) restoreLinks(ctx context.Context, notLinks []string) error {
	to := r.write(ctx, batchinit.PutPieces, "/"+bucket.In)
	if err := errors.Join(dirstream.AskForLinks(to, notLinks), to.finish()); err != nil {
		return err
	}
	var left someNames
	isPlain := filetree.OneOf(notLinks)
	err := r.visitFiles(ctx, "/"+bucket.In, func(name string) {
		if strings.HasSuffix(name, filetree.LinkSuffix) && !isPlain(name) {
			left.add(name)
		}
	})
	if left.count > 0 {
		r.say(ctx, "--in: links that lead out of /in or can't be made stay plain files: %v", left)
	}
	return err
}

func (d *download) addObject(ctx context.Context, p *presigned.Pipeline, o listed) error {
	if o.Key == "" { // the marker of the directory itself
		return nil
	}
	if err := bucket.CheckName(strings.TrimSuffix(o.Key, "/")); err != nil {
		return presigned.Final(err)
	}
	if strings.HasSuffix(o.Key, "/") {
		o.Size = 0
	}
	name := nameOf(o.Key)
	if err := d.noteName(o.Key, name); err != nil {
		return err
	}
	d.bytes += o.Size
	if d.bytes > dirstream.MaxBytes {
		return presigned.Final(dirstream.ErrTooLarge)
	}
	_, _ = fmt.Fprintf(d.listing, "%q %q %d\n", o.Key, o.ETag, o.Size) // a hash takes every write
	listing := hex.EncodeToString(d.listing.Sum(nil))

	for offset := int64(0); offset == 0 || offset < o.Size; offset += presigned.PieceBytes {
		d.pieces++
		if d.pieces == d.resumed.Pieces && listing != d.resumed.Listing {
			return presigned.ErrChanged
		}
		if d.pieces <= d.resumed.Pieces {
			continue
		}
		data, err := p.Buffer(min(presigned.PieceBytes, o.Size-offset))
		if err != nil {
			return err
		}
		progress := inProgress{Pieces: d.pieces, Listing: listing}
		var opaque bool
		p.Add(data, func() (err error) {
			opaque, err = d.s3.get(p.Ctx, bucket.In, o, offset, data)
			return about(o.Key, err)
		}, func() error {
			if err := d.verify(o, offset, data, opaque); err != nil {
				return about(o.Key, err)
			}
			d.written = progress
			return d.writePiece(ctx, name, offset, data)
		})
	}
	return nil
}

// noteName remembers what restoreLinks needs. It refuses a second key of one file, as when a host of release 0.6 has
// stored a name that later releases escape.
func (d *download) noteName(key, name string) error {
	isLink := strings.HasSuffix(key, filetree.LinkSuffix)
	d.hasLinks = d.hasLinks || isLink
	if mapParts(name, escape) == name || strings.HasSuffix(key, "/") {
		return nil
	}
	if d.oddNames[name] {
		return presigned.Finalf("%.200q and another object both stand for the file %.200q: delete one of them", key, name)
	}
	isEscaped := key != name
	if d.oddNameBytes > namesBytesMax && !isEscaped { // other programs' keys have no limit
		return nil
	}
	d.oddNames[name] = true
	d.oddNameBytes += len(name)
	if d.oddNameBytes > 2*namesBytesMax {
		return presigned.Final(dirstream.ErrTooLarge)
	}
	if !isLink && strings.HasSuffix(name, filetree.LinkSuffix) {
		d.notLinks = append(d.notLinks, name)
	}
	return nil
}

// md5Tag matches the ETag of an object that was uploaded in one piece.
var md5Tag = regexp.MustCompile(`^"?([0-9a-f]{32})"?$`)

// verify adds a piece to its object's checksum. At the last piece, it compares the checksum with the ETag.
func (d *download) verify(o listed, offset int64, data []byte, opaque bool) error {
	want := md5Tag.FindStringSubmatch(o.ETag)
	if want == nil || opaque || o.Size == 0 {
		return nil
	}
	if offset == 0 {
		d.sum.Reset()
	}
	d.sum.Write(data)
	got := hex.EncodeToString(d.sum.Sum(nil))
	if offset+int64(len(data)) == o.Size && got != want[1] {
		return fmt.Errorf("it arrived with the MD5 %s, but its ETag is %s", got, want[1])
	}
	return nil
}

func (d *download) writePiece(ctx context.Context, name string, offset int64, data []byte) error {
	if d.to == nil {
		d.to = d.write(ctx, batchinit.PutPieces, "/"+bucket.In)
		d.since = time.Now()
	}
	if err := dirstream.WritePiece(d.to, name, offset, data); err != nil {
		return err
	}
	d.shown.Add(len(data))
	if time.Since(d.since) < saveEvery {
		return nil
	}
	return d.commit()
}

// commit ends the running request, whose success shows that the task has its pieces, and records them.
func (d *download) commit() error {
	if d.to == nil {
		return nil
	}
	err := d.to.finish()
	d.to = nil
	if err != nil {
		return err
	}
	d.written.MD5, err = d.sum.(encoding.BinaryMarshaler).MarshalBinary()
	if err != nil {
		return err
	}
	d.state.In = d.written
	return d.save()
}

// about adds an object's name to an error.
func about(name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%.200q: %w", name, err)
}
