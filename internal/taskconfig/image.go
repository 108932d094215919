package taskconfig

import (
	"fmt"
	"path"
	"path/filepath"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
)

// The schemes of images in files.
const (
	LayoutScheme  = "oci:"
	archiveScheme = "docker-archive:" // either is taken for the other, too
	ociArchive    = "oci-archive:"
)

// Image is where an image comes from.
type Image struct {
	Registry name.Reference // nil: a file
	Scheme   string         // of a file
	Path     string         // of a file
	Tag      string         // which image of the file; "": the only one
}

// ParseImage reads "name[:tag][@sha256:digest]" of a registry, or "scheme:path[:tag]" of a file.
func ParseImage(text string) (Image, error) {
	for _, scheme := range []string{LayoutScheme, archiveScheme, ociArchive} {
		rest, ok := strings.CutPrefix(text, scheme)
		if !ok {
			continue
		}
		file, tag, _ := strings.Cut(rest, ":")
		if file == "" || strings.ContainsRune(text, 0) {
			return Image{}, fmt.Errorf("image: no path behind %q (got %q)", scheme, text)
		}
		file = path.Clean(file)
		if !path.IsAbs(file) && !filepath.IsLocal(file) {
			return Image{}, fmt.Errorf("image: a relative path may not lead out of the task's directory (got %q)", text)
		}
		return Image{Scheme: scheme, Path: file, Tag: tag}, nil
	}
	registry, err := name.ParseReference(text)
	if err != nil {
		return Image{}, fmt.Errorf("image: not a reference such as \"registry.example/app:1\" or \"app@sha256:…\" (got %q)", text)
	}
	if d, ok := registry.(name.Digest); ok && !strings.HasPrefix(d.DigestStr(), "sha256:") {
		return Image{}, fmt.Errorf("image: the digest must be a SHA-256 (got %q)", text)
	}
	return Image{Registry: registry}, nil
}

// MatchesServer reports whether the image's registry is server, which may have a scheme
// and a path. "" matches any registry.
func (im Image) MatchesServer(server string) bool {
	if server == "" || im.Registry == nil {
		return true
	}
	host := strings.TrimPrefix(strings.TrimPrefix(strings.ToLower(server), "https://"), "http://")
	host, _, _ = strings.Cut(host, "/")
	own := im.Registry.Context().RegistryStr()
	hub := func(h string) bool {
		return h == "index.docker.io" || h == "docker.io" || strings.HasSuffix(h, ".docker.io") || h == "hub.docker.com"
	}
	return host == own || hub(host) && hub(own)
}

// CheckImage validates a reference, and the job's login for it, which may be nil.
func CheckImage(text string, login *Login) error {
	im, err := ParseImage(text)
	if err == nil && login != nil && !im.MatchesServer(login.Server) {
		return fmt.Errorf("auth.server_address: the image comes from another registry (got %q for image %q)", login.Server, text)
	}
	return err
}

// imageRef returns the reference that image and load stand for.
func (c *Config) imageRef() string {
	// As people write it for Docker and Podman.
	ref := strings.TrimPrefix(strings.TrimPrefix(c.Image, "https://"), "docker://")
	if c.Load == "" {
		return ref
	}
	for _, hub := range []string{"docker.io/", "library/"} { // docker save leaves them out
		ref = strings.TrimPrefix(ref, hub)
	}
	if _, tag, found := strings.CutLast(ref, ":"); !found || strings.Contains(tag, "/") {
		ref += ":latest"
	}
	return archiveScheme + "local/" + strings.TrimPrefix(c.Load, "/local/") + ":" + ref
}
