package image

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// archiveEntry locates a file in a docker archive.
type archiveEntry struct {
	off, size int64
	link      string
}

// archive is a file with an image in it, as docker save writes it.
type archive struct {
	f       *os.File
	entries map[string]archiveEntry
}

// isArchive says whether a directory has the files of an archive.
func isArchive(in files) bool {
	for _, name := range []string{dockerManifest, "index.json"} {
		if _, err := in.small(name, manifestBytesMax); err == nil {
			return true
		}
	}
	return false
}

const dockerManifest = "manifest.json"

// fromArchive reads an archive from docker save, Podman, Skopeo or Docker's builder. It
// uses Docker's manifest.json, or else the OCI layout.
func fromArchive(in files, tag string, platform v1.Platform) (*manifest, error) {
	b, err := in.small(dockerManifest, manifestBytesMax)
	if errors.Is(err, fs.ErrNotExist) && isArchive(in) {
		return fromLayout(in, tag, platform)
	}
	if err != nil {
		return nil, fmt.Errorf("read docker archive: %w", err)
	}
	var all []struct {
		Config   string
		RepoTags []string
		Layers   []string
	}
	if err := json.Unmarshal(b, &all); err != nil {
		return nil, fmt.Errorf("read docker archive: manifest.json: %w", err)
	}
	var tags []string
	found := -1
	for i, m := range all {
		tags = append(tags, m.RepoTags...)
		if tag == "" && len(all) == 1 || slices.ContainsFunc(m.RepoTags, func(t string) bool { return t == tag || familiar(t) == familiar(tag) }) {
			found = i
		}
	}
	if found < 0 {
		return nil, fmt.Errorf("the docker archive holds %d images (%s): name one of them (got %q)", len(all), strings.Join(tags, ", "), tag)
	}
	cfg, err := in.small(all[found].Config, configBytesMax)
	if err != nil {
		return nil, fmt.Errorf("read docker archive: %w", err)
	}
	var layers []layerSource
	for _, name := range all[found].Layers {
		r, size, err := in.open(name)
		if err != nil {
			return nil, fmt.Errorf("read docker archive: %w", err)
		}
		_ = r.Close() // only read
		layers = append(layers, layerSource{size: size, open: func(context.Context, int64) (io.ReadCloser, error) {
			r, _, err := in.open(name)
			return r, err
		}})
	}
	id, _, err := v1.SHA256(bytes.NewReader(cfg))
	if err != nil {
		return nil, err
	}
	return newManifest(id.Hex, cfg, layers, platform)
}

// decompressed returns f, or a decompressed copy if f is compressed, since archives need
// random access. The copy is on the cache's disk, and counts against its limit until ctx
// ends.
func (s *Store) decompressed(ctx context.Context, f *os.File) (*os.File, error) {
	r := bufio.NewReaderSize(f, 256<<10)
	out, done, err := decompress(r)
	if err != nil {
		return nil, err
	}
	defer done()
	if out == io.Reader(r) {
		_, err := f.Seek(0, io.SeekStart)
		return f, err
	}
	tmp, err := os.CreateTemp(s.path(tmpDir), "archive-")
	if err != nil {
		return nil, fmt.Errorf("decompress docker archive: %w", err)
	}
	reserved, err := s.copyReserving(ctx, tmp, out)
	cleanUp := func() {
		_ = tmp.Close()
		s.release(reserved)
	}
	if err = errors.Join(err, os.Remove(tmp.Name())); err != nil {
		cleanUp()
		return nil, fmt.Errorf("decompress docker archive: %w", err)
	}
	context.AfterFunc(ctx, cleanUp)
	return tmp, nil
}

// copyReserving copies r to a file, reserving cache space as it goes, and rewinds the file.
// It returns the bytes reserved.
func (s *Store) copyReserving(ctx context.Context, to *os.File, r io.Reader) (reserved int64, err error) {
	for {
		if err := context.Cause(ctx); err != nil {
			return reserved, err
		}
		if err := s.room(chargeBytes); err != nil {
			return reserved, err
		}
		reserved += chargeBytes
		if _, err := io.CopyN(to, r, chargeBytes); errors.Is(err, io.EOF) {
			_, err = to.Seek(0, io.SeekStart)
			return reserved, err
		} else if err != nil {
			return reserved, err
		}
	}
}

// openArchive finds where each file of the archive lies, so that each can be
// read without reading those before it.
func openArchive(f *os.File) (*archive, error) {
	entries, names := map[string]archiveEntry{}, 0
	tr := tar.NewReader(f)
	for {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return &archive{f, entries}, nil
		}
		if err != nil {
			return nil, fmt.Errorf("read docker archive (it may be compressed with gzip or zstd): %w", err)
		}
		names += len(h.Name) + len(h.Linkname) + 64
		if names > archiveNamesMax {
			return nil, fmt.Errorf("read docker archive: the names of its files have more than %d MiB", archiveNamesMax>>20)
		}
		// The tar reader doesn't read ahead, so the file's offset is the start of the content.
		off, err := f.Seek(0, io.SeekCurrent)
		if err != nil {
			return nil, fmt.Errorf("read docker archive: %w", err)
		}
		switch h.Typeflag {
		case tar.TypeReg:
			entries[path.Clean(h.Name)] = archiveEntry{off: off, size: h.Size}
		case tar.TypeSymlink: // a layer that an earlier image of the archive has as well
			entries[path.Clean(h.Name)] = archiveEntry{link: path.Join(path.Dir(h.Name), h.Linkname)}
		}
	}
}

func (a *archive) open(name string) (io.ReadCloser, int64, error) {
	e, ok := a.entries[path.Clean(name)]
	if ok && e.link != "" {
		e, ok = a.entries[e.link]
	}
	if !ok || e.link != "" {
		return nil, 0, fmt.Errorf("%q: %w", name, fs.ErrNotExist)
	}
	return io.NopCloser(io.NewSectionReader(a.f, e.off, e.size)), e.size, nil
}

func (a *archive) small(name string, most int64) ([]byte, error) {
	r, size, err := a.open(name)
	if err != nil {
		return nil, err
	}
	if size > most {
		return nil, fmt.Errorf("%q has more than %d bytes", name, most)
	}
	return io.ReadAll(r)
}
