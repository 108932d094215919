package image

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/internal/model"
)

// A model is cached like an image: each of its files is a layer, named by its hash, and its record lists
// their paths. A task gets a directory of hard links.
//
// Hashes of weights are published, so naming one must not grant the file. A customer gets a cached file only
// from an origin that has once sent this host all of its bytes, and that serves it to this customer now.

// Model is a set of files that a task mounts.
type Model struct {
	Source   string   // see package model
	Endpoint string   // of the hub; "": Hugging Face's
	Include  []string // patterns; none: all files
	Token    string   // for the hub or URL; USER:PASSWORD for a registry
}

// modelFile is an entry of a model's record.
type modelFile struct {
	Path  string `json:"path"`
	Layer string `json:"layer"`
	Name  string `json:"name"` // in the layer
}

// modelPart is one download: a file, or an archive of files.
type modelPart struct {
	layerSource
	path string // "": an archive
}

// contentName is a file's name in its layer.
const contentName = "content"

// Paths lists a model's files in alphabetical order.
func (im *Image) Paths() (paths []string) {
	for _, f := range im.files {
		paths = append(paths, f.Path)
	}
	return paths
}

func hashOf(values ...any) string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "model %q", values)))
}

// key names a customer's model in the cache. No other customer's request has the same key.
func (m *Model) key(customer string) string {
	return hashOf(customer, m.Source, m.Endpoint, m.Include)
}

// CachedModel returns a pinned model that this customer has had on this host, or nil. It makes no request.
// The model is the caller's until Release.
func (s *Store) CachedModel(m *Model, customer string) *Image {
	source, err := model.Parse(m.Source)
	if err != nil || !source.Pinned() || customer == "" {
		return nil
	}
	return s.cached(m.key(customer), Ref{text: source.Short()})
}

// pullModel gets what is missing of a model, and pins it once.
func (s *Store) pullModel(ctx context.Context, f *flight, m *Model) (*Image, error) {
	if im := s.CachedModel(m, f.customer); im != nil {
		return im, nil
	}
	source, err := model.Parse(m.Source)
	if err != nil {
		return nil, err
	}
	parts, err := s.listParts(ctx, f, source, m)
	if err != nil {
		return nil, err
	}
	served := make([]atomic.Bool, len(parts))
	layers := make([]layerSource, len(parts))
	for i, p := range parts {
		layers[i] = p.layerSource
		layers[i].open = func(ctx context.Context, from int64) (io.ReadCloser, error) {
			body, err := p.open(ctx, from)
			if err == nil {
				served[i].Store(true)
			}
			return body, err
		}
	}
	if err := s.fetch(ctx, f, &manifest{layers: layers}, false); err != nil {
		return nil, err
	}
	var files []modelFile
	for i, p := range parts {
		if err := s.checkAccess(ctx, f, layers[i], served[i].Load()); err != nil {
			return nil, fmt.Errorf("%s: %w", p.label, err)
		}
		more, err := s.filesOf(p)
		if err != nil {
			return nil, err
		}
		files = append(files, slices.DeleteFunc(more, func(f modelFile) bool { return !source.Includes(m.Include, f.Path) })...)
	}
	files, err = sortFiles(files)
	if err != nil {
		return nil, err
	}
	return s.keepModel(m.key(f.customer), source, files, f.progress())
}

// checkAccess returns nil if the flight's customer may have a cached layer. served says whether the origin has
// accepted a request of this flight for it.
func (s *Store) checkAccess(ctx context.Context, f *flight, l layerSource, served bool) error {
	if l.size == 0 && !l.archive && l.emptyMatches() {
		return nil
	}
	_, err := os.Stat(s.originMark(l))
	switch {
	case err != nil: // the bytes came from elsewhere
		return s.proveAccess(ctx, f, l)
	case served:
		return nil
	case l.size <= 1:
		return s.proveAccess(ctx, f, l)
	}
	ranges := true
	err = s.retryBriefly(ctx, f, func() error {
		body, err := l.open(ctx, l.size-1)
		if err == nil {
			return body.Close()
		}
		if errors.Is(err, errNoRange) {
			ranges = false
			return nil
		}
		return err
	})
	if err == nil && !ranges { // such an answer could be a login page
		return s.proveAccess(ctx, f, l)
	}
	return err
}

// proveAccess has the origin send all of a layer, and checks its digest.
func (s *Store) proveAccess(ctx context.Context, f *flight, l layerSource) error {
	f.bytes.Add(l.size)
	f.layers.Add(1)
	if err := s.newTransfer(f, l, io.Discard).run(ctx); err != nil {
		return err
	}
	f.layersDone.Add(1)
	return s.markOrigin(l)
}

// originMark includes the size that the origin has named, so that another page at the same address doesn't pass.
func (s *Store) originMark(l layerSource) string {
	return s.path(layersDir, l.diffID, fmt.Sprintf("from-%s-%d", l.origin, l.size))
}

// markOrigin records that an origin has sent all of a layer's bytes. The flight holds the layer.
func (s *Store) markOrigin(l layerSource) error {
	if l.origin == "" {
		return nil
	}
	return os.WriteFile(s.originMark(l), nil, 0o600)
}

// makeFile downloads a model's file, and moves it into a layer of its own.
func (s *Store) makeFile(ctx context.Context, f *flight, l layerSource) error {
	body, done, err := s.fetchBlob(ctx, f, l)
	if err != nil {
		return err
	}
	tmp, err := os.MkdirTemp(s.path(tmpDir), "file-")
	if err != nil {
		done(false)
		return errors.Join(err, body.Close())
	}
	defer func() { _ = os.RemoveAll(tmp) }() // empty unless something failed
	content := filepath.Join(tmp, fsDir, contentName)
	err = errors.Join(body.Close(), os.Mkdir(filepath.Dir(content), 0o700), os.Rename(s.path(partialDir, l.partial), content), os.Chmod(content, 0o444))
	if err == nil {
		err = s.placeLayer(f, tmp, l.diffID, &unpacked{bytes: l.size, entries: 1, high: blocks{}})
	}
	done(err == nil)
	return err
}

// filesOf lists a part's files. It makes those of an archive readable for every user.
func (s *Store) filesOf(p modelPart) (files []modelFile, _ error) {
	if !p.archive {
		return []modelFile{{Path: p.path, Layer: p.diffID, Name: contentName}}, nil
	}
	dir := s.path(layersDir, p.diffID, fsDir)
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		files = append(files, modelFile{Path: name, Layer: p.diffID, Name: name})
		at := filepath.Join(dir, name)
		return errors.Join(model.CheckCount(len(files)), os.Lchown(at, 0, 0), os.Chmod(at, 0o444))
	})
	return files, err
}

// sortFiles sorts a model's files, and checks that they can form one directory.
func sortFiles(files []modelFile) ([]modelFile, error) {
	byPath := map[string]modelFile{}
	for _, f := range files {
		if err := model.CheckPath(f.Path); err != nil {
			return nil, err
		}
		byPath[f.Path] = f // as in an image, a later layer wins
	}
	sorted := make([]modelFile, 0, len(byPath))
	for _, name := range slices.Sorted(maps.Keys(byPath)) {
		for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
			if _, isFile := byPath[dir]; isFile {
				return nil, fmt.Errorf("%q is both a file and a directory", dir)
			}
		}
		sorted = append(sorted, byPath[name])
	}
	return sorted, model.CheckCount(len(sorted))
}

// keepModel stores a model's record under a customer's key, and pins it. The flight holds its layers.
func (s *Store) keepModel(key string, source model.Source, files []modelFile, p Progress) (*Image, error) {
	rec := imageRecord{Version: imageVersion, ID: hashOf(files), Files: files, Refs: map[string]time.Time{}}
	for _, f := range files {
		rec.Layers = append(rec.Layers, f.Layer)
	}
	slices.Sort(rec.Layers)
	rec.Layers = slices.Compact(rec.Layers)
	s.mu.Lock()
	defer s.mu.Unlock()
	if old := s.images[rec.ID]; old != nil {
		maps.Copy(rec.Refs, old.rec.Refs)
	}
	rec.Refs[key] = time.Now()
	rec.forget()
	st, err := s.note(rec)
	if err != nil {
		return nil, err
	}
	im := s.pin(st, Ref{text: source.Short()})
	im.Fetched = p
	return im, nil
}

// linkModel fills dir with hard links to a model's files.
func (s *Store) linkModel(im *Image, dir string) error {
	for _, f := range im.files {
		to := filepath.Join(dir, f.Path)
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			return err
		}
		if err := os.Link(s.path(layersDir, f.Layer, fsDir, f.Name), to); err != nil {
			return err
		}
	}
	return filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}
		return os.Chmod(name, 0o755) // past the umask
	})
}
