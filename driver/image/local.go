package image

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/taskconfig"
)

// taskPaths are where a task itself sees files of its job, as ${NOMAD_TASK_DIR} names
// them, and where these lie from its directory.
var taskPaths = map[string]string{"/local/": "local", "/secrets/": "secrets", "/alloc/": "../alloc"}

// ofTask says whether an absolute path is one of a task's own.
func ofTask(name string) bool {
	for at := range taskPaths {
		if strings.HasPrefix(name, at) {
			return true
		}
	}
	return false
}

// place is the directory that a reference's path may not leave, and the path below it.
// An absolute path must lie in one of the supplier's directories, or be one that the
// task sees; a relative one is the customer's own, in the task's directory.
func (c *Config) place(ref Ref, taskDir string) (base, rel string, err error) {
	if !path.IsAbs(ref.path) {
		if taskDir == "" {
			return "", "", fmt.Errorf("image: the path must be absolute (got %q)", ref.text)
		}
		return taskDir, ref.path, nil
	}
	for _, d := range c.LocalDirs {
		if r, err := filepath.Rel(d, ref.path); err == nil && filepath.IsLocal(r) {
			base, rel = d, r
		}
	}
	for at, dir := range taskPaths {
		if r, ok := strings.CutPrefix(ref.path, at); ok && base == "" && taskDir != "" {
			return filepath.Join(taskDir, dir), r, nil
		}
	}
	if base == "" {
		return "", "", fmt.Errorf("image: this host's supplier allows no images from %q (images.local_dirs is %q)", ref.path, c.LocalDirs)
	}
	return base, rel, nil
}

// files are those that an image is made of: in a directory, or in an archive.
type files interface {
	small(name string, most int64) ([]byte, error)
	open(name string) (io.ReadCloser, int64, error)
}

// dirFiles are a directory's. No link leads out of it.
type dirFiles struct{ *os.Root }

func (d dirFiles) small(name string, most int64) ([]byte, error) {
	return readSmall(d.Root, name, most)
}

func (d dirFiles) open(name string) (io.ReadCloser, int64, error) {
	f, err := openRegular(d.Root, name)
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, info.Size(), nil
}

// fromFile reads what an image in a file is made of. The files that it opens
// stay open until ctx ends.
func (s *Store) fromFile(ctx context.Context, ref Ref, taskDir string) (*manifest, error) {
	base, rel, err := s.cfg.place(ref, taskDir)
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(base)
	if err != nil {
		return nil, err
	}
	defer func() { _ = root.Close() }() // only read
	below := func(dir string) (dirFiles, error) {
		sub, err := root.OpenRoot(dir)
		if err == nil {
			context.AfterFunc(ctx, func() { _ = sub.Close() })
		}
		return dirFiles{sub}, err
	}
	if ref.scheme == taskconfig.LayoutScheme {
		dir, err := below(rel)
		if err != nil {
			return nil, err
		}
		return fromLayout(dir, ref.tag, s.cfg.Platform)
	}
	info, err := root.Stat(rel)
	if err == nil && info.IsDir() {
		dir, err := below(rel)
		if err != nil {
			return nil, err
		}
		return fromArchive(dir, ref.tag, s.cfg.Platform)
	}
	if errors.Is(err, fs.ErrNotExist) {
		// Nomad unpacks an archive that an artifact brings, unless it is told not to.
		if dir, dirErr := below(path.Dir(rel)); dirErr == nil && isArchive(dir) {
			return fromArchive(dir, ref.tag, s.cfg.Platform)
		}
	}
	f, err := openRegular(root, rel)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = f.Close() })
	if f, err = s.decompressed(ctx, f); err != nil {
		return nil, err
	}
	a, err := openArchive(f)
	if err != nil {
		return nil, err
	}
	return fromArchive(a, ref.tag, s.cfg.Platform)
}

// openRegular opens a file that a customer may have put there: nothing that
// blocks, and no device.
func openRegular(root *os.Root, name string) (*os.File, error) {
	f, err := root.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%q is not a regular file", name)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func readSmall(root *os.Root, name string, most int64) ([]byte, error) {
	f, err := openRegular(root, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, most+1))
	if err == nil && int64(len(b)) > most {
		err = fmt.Errorf("%q has more than %d bytes", name, most)
	}
	return b, err
}

// Where an OCI layout says an image's tag, and where Docker's builder says its whole name.
const (
	refNameAnnotation  = "org.opencontainers.image.ref.name"
	fullNameAnnotation = "io.containerd.image.name"
)

// familiar is a name as people write it, and docker save.
func familiar(name string) string {
	return strings.TrimPrefix(strings.TrimPrefix(name, "docker.io/"), "library/")
}

func fromLayout(in files, tag string, platform v1.Platform) (*manifest, error) {
	b, err := in.small("index.json", manifestBytesMax)
	if err != nil {
		return nil, fmt.Errorf("read OCI layout: %w", err)
	}
	idx, err := v1.ParseIndexManifest(bytes.NewReader(b))
	if err != nil {
		return nil, fmt.Errorf("read OCI layout: index.json: %w", err)
	}
	ds := idx.Manifests
	if tag != "" {
		ds = slices.DeleteFunc(ds, func(d v1.Descriptor) bool {
			return d.Annotations[refNameAnnotation] != tag && familiar(d.Annotations[fullNameAnnotation]) != familiar(tag)
		})
		if len(ds) == 0 {
			return nil, fmt.Errorf("the OCI layout has no image with tag %q", tag)
		}
	}
	d, b, err := findManifest(ds, platform, func(d v1.Descriptor) ([]byte, error) { return layoutBlob(in, d, manifestBytesMax) })
	if err != nil {
		return nil, err
	}
	m, err := v1.ParseManifest(bytes.NewReader(b))
	if err != nil {
		return nil, fmt.Errorf("read OCI layout: manifest %s: %w", d.Digest, err)
	}
	cfg, err := layoutBlob(in, m.Config, configBytesMax)
	if err != nil {
		return nil, err
	}
	var layers []layerSource
	for i, l := range m.Layers {
		if err := checkLayer(l); err != nil {
			return nil, fmt.Errorf("read OCI layout: layer %d: %w", i, err)
		}
		layers = append(layers, layerSource{digest: l.Digest.Hex, size: l.Size,
			open: func(context.Context, int64) (io.ReadCloser, error) {
				r, _, err := in.open(blobName(l.Digest))
				return r, err
			}})
	}
	return newManifest(d.Digest.Hex, cfg, layers, platform)
}

func blobName(h v1.Hash) string { return path.Join("blobs", h.Algorithm, h.Hex) }

func layoutBlob(in files, d v1.Descriptor, most int64) ([]byte, error) {
	if err := checkHash(d.Digest); err != nil {
		return nil, err
	}
	b, err := in.small(blobName(d.Digest), most)
	if err != nil {
		return nil, fmt.Errorf("read OCI layout: %w", err)
	}
	if got, _, _ := v1.SHA256(bytes.NewReader(b)); got != d.Digest {
		return nil, fmt.Errorf("read OCI layout: blob %s has digest %s", d.Digest, got)
	}
	return b, nil
}

func parseConfig(raw []byte) (*v1.ConfigFile, error) {
	cfg, err := v1.ParseConfigFile(bytes.NewReader(raw))
	if err != nil {
		return nil, fmt.Errorf("read the image's configuration: %w", err)
	}
	return cfg, nil
}
