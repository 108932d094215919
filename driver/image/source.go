package image

import (
	"cmp"
	"context"
	"crypto/sha1" //nolint:gosec // see newHash
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"path"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/joulecloud/joule/internal/taskconfig"
)

// Bounds of what describes an image.
const (
	manifestBytesMax = 4 << 20
	configBytesMax   = 8 << 20
	archiveNamesMax  = 16 << 20
	layersMax        = 256
)

// Ref is where an image comes from.
type Ref struct {
	text     string
	registry name.Reference // nil: a file
	scheme   string         // of a file
	path     string         // of a file
	tag      string         // which image of the file; "": the only one
	login    *Login         // nil: the supplier's
}

// ParseRef reads a reference: "name[:tag][@sha256:digest]" of a registry,
// "oci:path[:tag]" of an OCI layout directory, or "docker-archive:path[:tag]" and
// "oci-archive:path[:tag]" of a file with one image or several.
func ParseRef(text string) (Ref, error) {
	im, err := taskconfig.ParseImage(text)
	if err != nil {
		return Ref{}, err
	}
	return Ref{text: text, registry: im.Registry, scheme: im.Scheme, path: im.Path, tag: im.Tag}, nil
}

// String is the reference as it was given.
func (r Ref) String() string { return r.text }

// pinned says whether the reference can only ever mean the same bytes.
func (r Ref) pinned() bool {
	_, ok := r.registry.(name.Digest)
	return ok
}

// key names what the reference stands for on this host. A path of the
// task's means another file for each.
func (r Ref) key(taskDir string) string {
	if r.registry != nil {
		return r.registry.Name() + r.login.cacheKey()
	}
	if path.IsAbs(r.path) && !ofTask(r.path) {
		return r.text
	}
	return r.text + "\x00" + taskDir
}

// A manifest says what an image is made of.
type manifest struct {
	id     string        // hex SHA-256 of the manifest, of a docker archive that of its configuration
	config v1.Config     // see ofUse
	layers []layerSource // bottom first
	// tagged is the hex digest that a registry has for the reference: id, or that of an index.
	tagged string
}

// layerSource is a layer that is not here yet.
type layerSource struct {
	diffID string // hex
	digest string // hex, of the bytes that open gives; "": only the diff id is known
	size   int64  // of those bytes
	// open reads the layer from a byte on. errNoRange: only from 0.
	open func(ctx context.Context, from int64) (io.ReadCloser, error)
	// partial is the file that the bytes are kept in while they come, to resume. ""
	// is for a layer that is here.
	partial string

	// Of a model's parts:
	origin  string // the hash of the repository or URL that it comes from
	label   string // for errors
	archive bool   // a tar archive, rather than one file
	git     bool   // digest is Git's SHA-1 of the blob
}

// isFile reports whether the layer is one file of a model.
func (l *layerSource) isFile() bool { return l.origin != "" && !l.archive }

// describe names the layer in errors.
func (l *layerSource) describe() string {
	return cmp.Or(l.label, "layer sha256:"+cmp.Or(l.digest, l.diffID))
}

// newHash returns the hash that gives digest.
func (l *layerSource) newHash() hash.Hash {
	if !l.git {
		return sha256.New()
	}
	h := sha1.New() //nolint:gosec // a hub has no other hash of small files
	_, _ = fmt.Fprintf(h, "blob %d\x00", l.size)
	return h
}

// emptyMatches reports whether digest is that of no bytes.
func (l *layerSource) emptyMatches() bool {
	return hex.EncodeToString(l.newHash().Sum(nil)) == l.digest
}

// newManifest puts together what a source found, and checks it.
func newManifest(id string, raw []byte, layers []layerSource, platform v1.Platform) (*manifest, error) {
	cfg, err := parseConfig(raw)
	if err != nil {
		return nil, err
	}
	switch {
	case len(layers) == 0:
		return nil, errors.New("it has no layers")
	case len(layers) > layersMax:
		return nil, fmt.Errorf("it has %d layers: at most %d can be mounted", len(layers), layersMax)
	case len(cfg.RootFS.DiffIDs) != len(layers):
		return nil, fmt.Errorf("its manifest has %d layers, its configuration %d", len(layers), len(cfg.RootFS.DiffIDs))
	case cfg.OS != platform.OS || cfg.Architecture != platform.Architecture:
		return nil, &platformError{have: []string{cfg.OS + "/" + cfg.Architecture}, want: v1.Platform{OS: platform.OS, Architecture: platform.Architecture}}
	}
	for i, d := range cfg.RootFS.DiffIDs {
		if err := checkHash(d); err != nil {
			return nil, err
		}
		layers[i].diffID = d.Hex
	}
	config, err := ofUse(&cfg.Config)
	if err != nil {
		return nil, err
	}
	return &manifest{id: id, config: config, layers: layers}, nil
}

func checkLayer(d v1.Descriptor) error {
	if d.Size <= 0 {
		return fmt.Errorf("size must be positive (got %d)", d.Size)
	}
	return checkHash(d.Digest)
}

func checkHash(h v1.Hash) error {
	if h.Algorithm != "sha256" || len(h.Hex) != 64 || strings.Trim(h.Hex, "0123456789abcdef") != "" {
		return fmt.Errorf("digest %q is not a SHA-256", h.String())
	}
	return nil
}
