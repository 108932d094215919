package transfer

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/filetree"
	"github.com/joulecloud/joule/internal/presigned"
)

// outProgress is how much of the output is in the bucket.
type outProgress struct {
	Files int       `json:"files"`
	Next  multipart `json:"next"` // of the file after those
}

// upload is one try at copying the output.
type upload struct {
	*Run
	resumed outProgress // what earlier tries have done
	saved   time.Time

	links     map[string]string // the targets of inner links, by the names of their objects
	linkBytes int

	skipped           someNames // these get a warning
	outside, badNames someNames // these fail the run, because their content is lost
}

// someNames counts names, and keeps the first ones for a message.
type someNames struct {
	count int
	first []string
}

func (s *someNames) add(name string) {
	const shown = 3
	s.count++
	if s.count <= shown {
		s.first = append(s.first, fmt.Sprintf("%.100q", name))
	}
}

func (s someNames) String() string {
	return fmt.Sprintf("%s (%d in all)", strings.Join(s.first, ", "), s.count)
}

// sendFiles copies the task's files to the bucket, apart from the files and parts that are there already.
func (u *upload) sendFiles(ctx context.Context) error {
	shown := filetree.NewProgress("uploading --out", func(line string) { u.say(ctx, "%s", line) })
	err := u.inParallel(ctx, func(p *presigned.Pipeline) error {
		return u.read(p.Ctx, batchinit.GetPlain, "/"+bucket.Out, func(output io.Reader) error { return u.addFiles(p, tar.NewReader(io.TeeReader(output, shown))) })
	})
	if errors.Is(err, presigned.ErrUploadGone) {
		u.state.Out.Next = multipart{}
	}
	return err
}

// finish stores the links, and reports what the bucket lacks.
func (u *upload) finish(ctx context.Context) error {
	err := u.forEachObject(ctx, slices.Collect(maps.Keys(u.links)), func(ctx context.Context, o object) error {
		return about(o.name, u.s3.put(ctx, o, []byte(u.links[o.name])))
	})
	if err != nil {
		return err
	}
	if u.skipped.count > 0 {
		u.say(ctx, "--out: links that can't be stored and files with reserved names were skipped: %v", u.skipped)
	}
	if u.outside.count > 0 {
		err = presigned.Finalf("links to paths outside /out were skipped, so copy their targets into /out instead: %v", u.outside)
	}
	if u.badNames.count > 0 {
		err = errors.Join(err, presigned.Finalf("all files were copied but those whose names are too long for keys: %v", u.badNames))
	}
	return err
}

func (u *upload) addFiles(p *presigned.Pipeline, archive *tar.Reader) error {
	files, bytes := 0, int64(0)
	for range dirstream.MaxEntries + 1 {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if h.Typeflag == tar.TypeSymlink {
			u.noteLink(h)
			continue
		}
		u.dropLinkAt(h.Name)
		key, fits := keyOf(h.Name, "")
		if h.Typeflag != tar.TypeReg || !u.admitFile(h.Name, fits) {
			continue
		}
		if h.Size > dirstream.MaxBytes-bytes {
			break
		}
		bytes += h.Size
		files++
		switch o := (object{bucket.Out, key}); {
		case files <= u.resumed.Files:
		case h.Size <= presigned.PieceBytes:
			err = u.addSmallFile(p, o, archive, h.Size)
		case files == u.resumed.Files+1:
			err = u.addLargeFile(p, o, archive, h.Size, u.resumed.Next)
		default:
			err = u.addLargeFile(p, o, archive, h.Size, multipart{})
		}
		if err != nil {
			return about(h.Name, err)
		}
	}
	return presigned.Final(dirstream.ErrTooLarge)
}

// admitFile reports whether a file can be an object, and notes what its user must be told.
func (u *upload) admitFile(name string, fits bool) bool {
	switch {
	case name == bucket.ExitCodeFile || name == bucket.UnfinishedFile:
		u.skipped.add(name)
		return false
	case !fits:
		u.badNames.add(name)
		return false
	}
	return true
}

// dropLinkAt skips the link whose object --in would write to the name of a file or directory.
func (u *upload) dropLinkAt(name string) {
	link, hasSuffix := strings.CutSuffix(name, filetree.LinkSuffix)
	if key, _ := keyOf(link, filetree.LinkSuffix); hasSuffix && u.links[key] != "" {
		delete(u.links, key)
		u.skipped.add(link)
	}
}

// noteLink keeps an inner link. As in release 0.6, only a link whose target lies outside fails the run.
func (u *upload) noteLink(h *tar.Header) {
	const root = "/" + bucket.Out + "/"
	h.Linkname = filetree.RelativeLink(bucket.Out, h.Name, h.Linkname)
	key, fits := keyOf(h.Name, filetree.LinkSuffix)
	target := h.Linkname
	u.linkBytes += len(key) + len(target)
	if !path.IsAbs(target) {
		target = path.Join(root, path.Dir(h.Name), target)
	}
	switch {
	case !strings.HasPrefix(path.Clean(target)+"/", root):
		u.outside.add(h.Name)
	case fits && u.linkBytes < namesBytesMax && filetree.IsInner(h.Name, h.Linkname):
		u.links[key] = strings.Clone(h.Linkname) // frees the rest of the header
	default:
		u.skipped.add(h.Name)
	}
}

func (u *upload) addSmallFile(p *presigned.Pipeline, o object, content io.Reader, size int64) error {
	data, err := p.Buffer(size)
	if err != nil {
		return err
	}
	if _, err := io.ReadFull(content, data); err != nil {
		return err
	}
	p.Add(data, func() error { return about(o.name, u.s3.put(p.Ctx, o, data)) }, u.finishFile)
	return nil
}

// addLargeFile goes on with an upload in parts, or starts one if it has no ID.
func (u *upload) addLargeFile(p *presigned.Pipeline, o object, content io.Reader, size int64, parts multipart) (err error) {
	partBytes := max(presigned.PieceBytes, size/bucket.PartsMax+1)
	if parts.ID == "" {
		parts.ID, err = u.s3.startUpload(p.Ctx, o)
	} else {
		_, err = io.CopyN(io.Discard, content, min(int64(len(parts.Tags))*partBytes, size))
	}
	if err != nil {
		return err
	}
	err = u.addParts(p, o, content, partBytes, &parts, func() error {
		u.state.Out.Next = parts
		return u.saveSoon()
	})
	if err != nil {
		return err
	}
	return p.Then(func() error {
		if err := u.s3.completeUpload(p.Ctx, o, parts); err != nil {
			return about(o.name, err)
		}
		return u.finishFile()
	})
}

func (u *upload) finishFile() error {
	u.state.Out = outProgress{Files: u.state.Out.Files + 1}
	return u.saveSoon()
}

func (u *upload) saveSoon() error {
	if time.Since(u.saved) < saveEvery {
		return nil
	}
	u.saved = time.Now()
	return u.save()
}

// addParts cuts content into the next parts of an upload. It adds each one's tag, in order, and then calls arrived.
func (r *Run) addParts(p *presigned.Pipeline, o object, content io.Reader, partBytes int64, parts *multipart, arrived func() error) error {
	id := parts.ID
	buffered := bufio.NewReader(content)
	for number := len(parts.Tags) + 1; ; number++ {
		_, err := buffered.Peek(1)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		data, err := p.Buffer(partBytes)
		if err != nil {
			return err
		}
		n, err := fill(buffered, data)
		if err != nil {
			return err
		}
		var tag string
		p.Add(data, func() (err error) {
			tag, err = r.s3.putPart(p.Ctx, o, id, number, data[:n])
			return err
		}, func() error {
			parts.Tags = append(parts.Tags, tag)
			return arrived()
		})
	}
}

// fill reads until data is full or r ends. Unlike io.ReadFull, it tells r's end from a stream that broke off.
func fill(r io.Reader, data []byte) (filled int, _ error) {
	for filled < len(data) {
		n, err := r.Read(data[filled:])
		filled += n
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return filled, err
		}
	}
	return filled, nil
}
