package image

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/internal/rangecache"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/driver/unmount"
	"github.com/joulecloud/joule/internal/dirlock"
)

// The directories of a cache.
const (
	partialDir = "partial"
	layersDir  = "layers"
	imagesDir  = "images"
	rootsDir   = "roots"
	tmpDir     = "tmp"
	lockFile   = "lock"
	layerFile  = "layer.json"
	rootFile   = "root.json"
	fsDir      = "fs"
)

// Config is a cache's.
type Config struct {
	Dir        string   // absolute; on a disk that overlayfs takes for an upper layer
	RunDir     string   // absolute; where roots are mounted. Every user may pass through it
	LimitBytes int64    // of layers and downloads together; task's own files not counted
	AuthFile   string   // credentials in Docker's format, mode 0600; "": none
	Registries []string // that images may come from: host[:port], "docker.io", or "*" for every public one
	Insecure   []string // registries that are spoken to without TLS
	LocalDirs  []string // absolute directories that oci: and docker-archive: images may lie in
	Platform   v1.Platform

	SizeByDisk    bool  // LimitBytes is the least: a large disk raises it
	DownloadBytes int64 // for one customer in a day; 0: twice the cache's limit
}

// HostPlatform is this machine's.
func HostPlatform() v1.Platform {
	return v1.Platform{OS: runtime.GOOS, Architecture: runtime.GOARCH}
}

// Store is a cache of images and the roots that are made of them. It is safe
// for concurrent use; one process at a time has it open.
type Store struct {
	cfg  Config
	log  *slog.Logger
	lock *os.File

	slots chan struct{}  // layers being unpacked at once
	retry time.Duration  // see retryWait
	tells time.Duration  // between reports of progress
	aside []string       // see load
	gone  sync.WaitGroup // until that is removed

	watches    watches // of all owners
	allowances allowances
	ranges     *rangecache.Cache // counts against the limit

	mu      sync.Mutex
	closed  bool  // no more pulls
	rate    int64 // see noteRate
	used    int64 // bytes of layers, images' records, partial downloads, and of what is being unpacked
	records int64 // of these, bytes of images' records: they are in memory as well
	images  map[string]*imageState
	layers  map[string]*layerState
	partial map[string]int64         // downloads that nobody is at: file → bytes
	making  map[string]chan struct{} // downloads that somebody is at, by file: closed when the layer is made, or that failed
	flights map[string]*flight
	roots   map[string]*rootRecord
	kept    map[string]*keptState
	owners  map[string][]*owner // by root

	namespaces map[uint32]*os.File // user namespaces by their range's first id; see namespace
	mappable   map[fileSystem]bool // see canMap
}

// imageState is an image in the cache.
type imageState struct {
	rec  imageRecord
	at   time.Time // last used
	pins int       // by pulls that are about to use it
}

// layerState is an unpacked layer.
type layerState struct {
	rec  layerRecord // without Implied
	at   time.Time
	pins int // by pulls
}

// layerRecord is a layer's file.
type layerRecord struct {
	Version int      `json:"version"`
	Bytes   int64    `json:"bytes"`
	Entries int      `json:"entries"`
	Implied []string `json:"implied,omitempty"`
	Opaque  bool     `json:"opaque,omitempty"`
	Devices int      `json:"devices,omitempty"` // left out
	High    blocks   `json:"high_ids"`          // of its files' owners; nil: not known
}

const (
	cacheVersion = 1 // of the records of layers and roots
	imageVersion = 2 // 1 may have an image under a digest that a registry made up
)

// ErrInUse is returned by Open when another process has the cache open.
var ErrInUse = errors.New("the image cache is in use by another process")

// Open opens the cache in cfg.Dir, makes it where it isn't, and sweeps what an
// earlier process left half-made. Roots stay: see Sweep.
func Open(cfg Config, log *slog.Logger) (*Store, error) {
	if cfg.Platform.OS == "" {
		cfg.Platform = HostPlatform()
	}
	s := &Store{
		cfg: cfg, log: log, slots: make(chan struct{}, layersAtOnce), retry: retryWait, tells: time.Second,
		images: map[string]*imageState{}, layers: map[string]*layerState{}, partial: map[string]int64{},
		making: map[string]chan struct{}{}, flights: map[string]*flight{}, roots: map[string]*rootRecord{}, owners: map[string][]*owner{},
		namespaces: map[uint32]*os.File{}, mappable: map[fileSystem]bool{}, kept: map[string]*keptState{},
	}
	s.ranges = rangecache.New(s.path(tmpDir, "ranges"), s.room)
	for _, d := range []string{"", partialDir, layersDir, imagesDir, rootsDir, keptDir, tmpDir} {
		if err := os.MkdirAll(filepath.Join(cfg.Dir, d), 0o700); err != nil {
			return nil, fmt.Errorf("make image cache: %w", err)
		}
	}
	var err error
	if s.lock, err = os.OpenFile(s.path(lockFile), os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return nil, fmt.Errorf("open image cache: %w", err)
	}
	if err = unix.Flock(int(s.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		if errors.Is(err, unix.EWOULDBLOCK) {
			err = ErrInUse
		}
		return nil, errors.Join(fmt.Errorf("lock image cache %q: %w", cfg.Dir, err), s.lock.Close())
	}
	// Later on, tasks may have left us no instance. An owner without one tries again.
	_ = s.watches.open()
	if err := s.load(); err != nil {
		return nil, errors.Join(fmt.Errorf("open image cache: %w", err), s.Close())
	}
	s.loadRate()
	if cfg.SizeByDisk {
		s.sizeByDisk()
	}
	s.allowances.limit, s.allowances.full = cmp.Or(cfg.DownloadBytes, 2*s.cfg.LimitBytes), map[string]time.Time{}
	return s, nil
}

// ErrClosed is returned by Pull once the cache is closed.
var ErrClosed = errors.New("the image cache is closed")

// Replaced says whether something else is by now where the cache was opened: a
// disk that was mounted late hides it.
func (s *Store) Replaced() bool {
	opened, err := s.lock.Stat()
	if err != nil {
		return false // closed
	}
	now, err := os.Stat(s.path(lockFile))
	return errors.Is(err, os.ErrNotExist) || err == nil && !os.SameFile(opened, now)
}

// CloseIdle closes the cache unless a task or a pull uses it.
func (s *Store) CloseIdle() (closed bool, err error) {
	s.mu.Lock()
	busy := len(s.roots) > 0 || len(s.flights) > 0
	for _, im := range s.images {
		busy = busy || im.pins > 0
	}
	s.closed = s.closed || !busy
	s.mu.Unlock()
	if busy {
		return false, nil
	}
	return true, s.Close()
}

// Close lets go of the cache. Roots stay mounted.
func (s *Store) Close() error {
	s.mu.Lock()
	s.closed = true
	followed := slices.Collect(maps.Keys(s.owners))
	for _, ns := range s.namespaces {
		_ = ns.Close() // only held
	}
	clear(s.namespaces)
	s.mu.Unlock()
	for _, id := range followed {
		s.disown(id)
	}
	s.watches.close()
	s.gone.Wait()
	return dirlock.Release(s.lock)
}

func (s *Store) path(elem ...string) string {
	return filepath.Join(append([]string{s.cfg.Dir}, elem...)...)
}

// load takes in what is there. What is of no use may have many GB, and whoever
// opens a cache may hold up others, so it is only put aside, and removed beside.
func (s *Store) load() error {
	// A trial may still be mounted, whose process was killed.
	if err := unmount.Below(s.path(tmpDir)); err != nil {
		return err
	}
	left, err := os.ReadDir(s.path(tmpDir))
	if err != nil {
		return err
	}
	for _, e := range left {
		if err := s.putAside(tmpDir, e.Name()); err != nil {
			return err
		}
	}
	if err := s.loadLayers(); err != nil {
		return err
	}
	if err := s.loadImages(); err != nil {
		return err
	}
	partials, err := os.ReadDir(s.path(partialDir))
	if err != nil {
		return err
	}
	for _, e := range partials {
		if info, err := e.Info(); err == nil {
			s.partial[e.Name()] = info.Size()
			s.used += info.Size()
		}
	}
	if err := s.loadKept(); err != nil {
		return err
	}
	if err := s.loadRoots(); err != nil {
		return err
	}
	s.gone.Go(func() {
		for _, path := range s.aside {
			if err := os.RemoveAll(path); err != nil {
				s.log.Error("what is of no use in the image cache can't be removed", "error", err)
			}
		}
	})
	return nil
}

// putAside gives something a name in tmp that nobody looks for. That takes no room
// on the disk, which may have none.
func (s *Store) putAside(elem ...string) error {
	to := s.path(tmpDir, fmt.Sprintf("gone-%d-%d", time.Now().UnixNano(), len(s.aside)))
	s.aside = append(s.aside, to)
	return os.Rename(s.path(elem...), to)
}

func (s *Store) loadLayers() error {
	entries, err := os.ReadDir(s.path(layersDir))
	if err != nil {
		return err
	}
	for _, e := range entries {
		path := s.path(layersDir, e.Name(), layerFile)
		rec, err := statefile.Read[layerRecord](path)
		if err != nil || rec.Version != cacheVersion {
			// Renamed into place whole: only a damaged disk, or another version,
			// brings this about.
			s.log.Warn("layer in the image cache can't be used, removed", "layer", e.Name(), "error", err)
			if err := s.putAside(layersDir, e.Name()); err != nil {
				return err
			}
			continue
		}
		rec.Implied = nil
		st := &layerState{rec: *rec}
		if info, err := os.Stat(path); err == nil {
			st.at = info.ModTime()
		}
		s.layers[e.Name()] = st
		s.used += st.rec.Bytes
	}
	return nil
}

func (s *Store) loadImages() error {
	entries, err := os.ReadDir(s.path(imagesDir))
	if err != nil {
		return err
	}
	for _, e := range entries {
		path := s.path(imagesDir, e.Name())
		rec, err := statefile.Read[imageRecord](path)
		if err == nil && (rec.Version != imageVersion || rec.ID+".json" != e.Name() || !s.complete(rec.Layers)) {
			err = errors.New("its layers are not all there, or it is of another version")
		}
		if err != nil {
			s.log.Warn("image in the cache can't be used, removed", "file", e.Name(), "error", err)
			if err := os.Remove(path); err != nil {
				return err
			}
			continue
		}
		st := &imageState{rec: *rec}
		if info, err := os.Stat(path); err == nil {
			st.at = info.ModTime()
		}
		s.images[st.rec.ID] = st
		s.used += st.rec.bytes()
		s.records += st.rec.bytes()
	}
	return nil
}

// complete says whether every layer is there.
func (s *Store) complete(layers []string) bool {
	for _, l := range layers {
		if s.layers[l] == nil {
			return false
		}
	}
	return len(layers) > 0
}

// Validate tells bad of every fault: "field: what is wrong (got value)".
func (c *Config) Validate(bad func(format string, args ...any)) {
	if !filepath.IsAbs(c.Dir) {
		bad("images.cache_dir: must be an absolute path (got %q)", c.Dir)
	}
	if c.LimitBytes < limitMin {
		bad("images.cache_limit: must be at least %d MiB (got %d bytes)", limitMin>>20, c.LimitBytes)
	}
	if c.AuthFile != "" && !filepath.IsAbs(c.AuthFile) {
		bad("images.auth_file: must be an absolute path (got %q)", c.AuthFile)
	}
	for field, hosts := range map[string][]string{"registries": c.Registries, "insecure_registries": c.Insecure} {
		for i, h := range hosts {
			if h == anyRegistry && field == "registries" {
				continue
			}
			if h == "" || strings.ContainsAny(h, "/* \t\x00") {
				bad("images.%s[%d]: must be a registry's host[:port] (got %q)", field, i, h)
			}
		}
	}
	for i, d := range c.LocalDirs {
		if !filepath.IsAbs(d) {
			bad("images.local_dirs[%d]: must be an absolute path (got %q)", i, d)
		}
	}
}

const limitMin = 64 << 20
