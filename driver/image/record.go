package image

import (
	"cmp"
	"fmt"
	"maps"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/joulecloud/joule/driver/statefile"
)

// Bounds of what is kept of an image beside its layers.
const (
	configFieldMax  = 128 << 10 // bytes: the longest argument that Linux takes
	refsMax         = 64
	recordsBytesMax = 32 << 20 // of all images
)

// imageRecord is an image's file.
type imageRecord struct {
	Version int                  `json:"version"`
	ID      string               `json:"id"`
	Layers  []string             `json:"layers"` // diff ids, bottom first
	Config  v1.Config            `json:"config"`
	Refs    map[string]time.Time `json:"refs"` // what it was last found under, and when
	// Indexes has the hex digest of the index that led here, for those of Refs that had one.
	Indexes map[string]string `json:"indexes,omitempty"`
	Files   []modelFile       `json:"files,omitempty"` // of a model
}

// tagged is the hex digest that a registry had for one of Refs.
func (r *imageRecord) tagged(key string) string { return cmp.Or(r.Indexes[key], r.ID) }

// bytes is what a record takes, in memory and about so on the disk.
func (r *imageRecord) bytes() int64 {
	c := &r.Config
	n := blockBytes + len(c.User) + len(c.WorkingDir) + len(c.StopSignal)
	for _, list := range [][]string{r.Layers, c.Entrypoint, c.Cmd, c.Env} {
		for _, v := range list {
			n += len(v) + 16
		}
	}
	for _, f := range r.Files {
		n += len(f.Path) + len(f.Layer) + len(f.Name) + 48
	}
	for key := range r.Refs {
		n += len(key) + 64
	}
	for key, digest := range r.Indexes {
		n += len(key) + len(digest) + 16
	}
	return int64(n)
}

// forget has the record name no more references than it may.
func (r *imageRecord) forget() {
	for len(r.Refs) > refsMax {
		oldest := ""
		for key, at := range r.Refs {
			if oldest == "" || at.Before(r.Refs[oldest]) {
				oldest = key
			}
		}
		delete(r.Refs, oldest)
		delete(r.Indexes, oldest)
	}
}

// ofUse is what a task takes from an image's configuration. The rest isn't kept:
// whoever makes images can write there what they like.
func ofUse(c *v1.Config) (v1.Config, error) {
	for _, f := range []struct {
		name   string
		values []string
	}{
		{"User", []string{c.User}}, {"WorkingDir", []string{c.WorkingDir}}, {"StopSignal", []string{c.StopSignal}},
		{"Entrypoint", c.Entrypoint}, {"Cmd", c.Cmd}, {"Env", c.Env},
	} {
		n := 0
		for _, v := range f.values {
			n += len(v) + 1
		}
		if n > configFieldMax {
			return v1.Config{}, fmt.Errorf("its configuration's %s must have at most %d bytes (got %d)", f.name, configFieldMax, n)
		}
	}
	return v1.Config{User: c.User, WorkingDir: c.WorkingDir, StopSignal: c.StopSignal, Entrypoint: c.Entrypoint, Cmd: c.Cmd, Env: c.Env}, nil
}

// cached returns the image that was last found under a reference, pinned; nil
// where there is none.
func (s *Store) cached(key string, ref Ref) *Image {
	im, _ := s.cachedWithDigest(key, ref)
	return im
}

// cachedWithDigest is cached, with the hex digest that the registry had for the reference.
func (s *Store) cachedWithDigest(key string, ref Ref) (*Image, string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.latest(key)
	if found == nil {
		return nil, ""
	}
	return s.pin(found, ref), found.rec.tagged(key)
}

// Latest is the image that a reference meant when it was last pulled, which its registry may
// have changed since; nil: it isn't here. It is the caller's until Release.
func (s *Store) Latest(ref Ref) *Image {
	if ref.registry == nil {
		return nil // a file has to be read to know
	}
	im := s.cached(ref.key(""), ref)
	if im == nil && ref.login != nil && ref.login.Optional {
		ref.login = nil
		im = s.cached(ref.key(""), ref)
	}
	return im
}

// pin hands an image out. The caller holds mu.
func (s *Store) pin(im *imageState, ref Ref) *Image {
	im.pins++
	s.touch(im)
	return &Image{Ref: ref.text, ID: "sha256:" + im.rec.ID, Config: im.rec.Config, id: im.rec.ID, files: im.rec.Files}
}

// keep stores the image's record and returns the image. The flight holds its
// layers.
func (s *Store) keep(key string, ref Ref, m *manifest, p Progress) (*Image, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.images[m.id]
	if st == nil || ref.registry != nil && (s.latest(key) != st || st.rec.tagged(key) != m.tagged) {
		rec := imageRecord{Version: imageVersion, ID: m.id, Config: m.config, Refs: map[string]time.Time{}, Indexes: map[string]string{}}
		for _, l := range m.layers {
			rec.Layers = append(rec.Layers, l.diffID)
		}
		if st != nil {
			maps.Copy(rec.Refs, st.rec.Refs)
			maps.Copy(rec.Indexes, st.rec.Indexes)
		}
		if ref.registry != nil { // what lies in a file now says nothing about later
			rec.Refs[key] = time.Now()
			if delete(rec.Indexes, key); m.tagged != m.id {
				rec.Indexes[key] = m.tagged
			}
			rec.forget()
		}
		var err error
		if st, err = s.note(rec); err != nil {
			return nil, err
		}
	}
	im := s.pin(st, ref)
	im.Fetched = p
	return im, nil
}

// note writes an image's record, for which other images may have to go. The
// caller holds mu.
func (s *Store) note(rec imageRecord) (*imageState, error) {
	st, before := s.images[rec.ID], int64(0)
	if st == nil {
		st = &imageState{}
	} else {
		before = st.rec.bytes()
	}
	st.pins++ // it isn't one of those
	defer func() { st.pins-- }()
	more := rec.bytes() - before
	for s.records+more > recordsBytesMax && s.evictImage() {
	}
	if err := s.take(more); err != nil {
		return nil, err
	}
	if err := statefile.Write(s.path(imagesDir, rec.ID+".json"), &rec); err != nil {
		s.used -= more
		return nil, err
	}
	s.records += more
	st.rec, s.images[rec.ID] = rec, st
	return st, nil
}

// latest is the image that a reference was last found to mean. The caller holds
// mu.
func (s *Store) latest(key string) *imageState {
	var found *imageState
	for _, im := range s.images {
		if at, ok := im.rec.Refs[key]; ok && (found == nil || at.After(found.rec.Refs[key])) {
			found = im
		}
	}
	return found
}
