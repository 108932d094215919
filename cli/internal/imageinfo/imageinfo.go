// Package imageinfo asks a registry what placement needs to know of an image. Docker Hub counts each GET of a manifest as a
// pull, so a tag is resolved with HEAD, and what a digest describes is kept in the user's cache directory.
package imageinfo

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/internal/cuda"
)

// Info describes an image for amd64, or else for arm64. Zero fields aren't known.
type Info struct {
	Digest string
	Bytes  int64   // of its compressed layers
	Port   int     // its only exposed TCP port
	CUDA   *string // the version that its variables name; "": they turn the requirement off

	LackedArch *string // "amd64" or "arm64", if it is only for the other; else ""
}

// Read describes an image. With an error, it returns what it has learned until then.
func Read(ctx context.Context, image string) (Info, error) {
	ref, err := name.ParseReference(image)
	if err != nil {
		return Info{}, err
	}
	registry, err := remote.NewPuller(remote.WithAuthFromKeychain(authn.DefaultKeychain))
	if err != nil {
		return Info{}, err
	}
	head, err := registry.Head(ctx, ref)
	refusal, _ := errors.AsType[*transport.Error](err)
	isMissing := refusal != nil && refusal.StatusCode == http.StatusNotFound
	digest, hashErr := v1.NewHash(ref.Identifier())
	isPinned := hashErr == nil
	if err != nil && isPinned && !isMissing {
		head, err = &v1.Descriptor{Digest: digest}, nil // the cache may know it
	}
	if err != nil { // some registries don't answer HEAD, and only a GET's refusal has a reason
		return download(ctx, registry, ref)
	}
	var info Info
	cached := openCached(ctx, head.Digest)
	defer func() { _ = cached.Close() }()
	isCached := json.NewDecoder(cached).Decode(&info) == nil && info.Digest == head.Digest.String()
	if isCached && info.LackedArch != nil { // release 0.7 has cached less
		return info, nil
	}
	older := info
	info, err = download(ctx, registry, ref.Context().Digest(head.Digest.String()))
	if err != nil && isCached {
		return older, nil
	}
	info.Digest = head.Digest.String()
	if err == nil {
		text, _ := json.Marshal(info) // plain fields can't fail
		_, _ = cached.WriteAt(text, 0)
	}
	return info, err
}

// openCached locks a digest's file, so that commands that start together share one download. If there is no cache, or the lock
// takes too long, it returns nil, whose methods fail.
func openCached(ctx context.Context, digest v1.Hash) *os.File {
	dir, err := os.UserCacheDir()
	dir = filepath.Join(dir, "joule", "images")
	if err != nil || os.MkdirAll(dir, 0o700) != nil {
		return nil
	}
	f, err := os.OpenFile(filepath.Join(dir, digest.Hex), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for !localdirs.TryLock(f, true) {
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			_ = f.Close()
			return nil
		}
	}
	return f
}

func download(ctx context.Context, registry *remote.Puller, ref name.Reference) (info Info, _ error) {
	found, err := registry.Get(ctx, ref)
	if err != nil {
		return info, err
	}
	info.Digest = found.Digest.String()
	image, archs, err := chooseImage(found)
	if err != nil {
		return info, err
	}
	info.LackedArch = new("")
	manifest, err := image.Manifest()
	if err != nil {
		return info, err
	}
	for _, layer := range manifest.Layers {
		info.Bytes += layer.Size
	}
	if !manifest.Config.MediaType.IsConfig() { // a model's artifact
		return info, nil
	}
	file, err := image.ConfigFile()
	if err != nil {
		return info, err
	}
	archs = append(archs, file.Architecture)
	hasAMD, hasARM := slices.Contains(archs, "amd64"), slices.Contains(archs, "arm64")
	switch {
	case slices.Contains(archs, ""):
	case hasAMD && !hasARM:
		*info.LackedArch = "arm64"
	case hasARM && !hasAMD:
		*info.LackedArch = "amd64"
	}
	info.Port = exposedPort(file)
	env := cuda.Environment(file.Config.Env)
	if version := cuda.Required(env); version.Known() || cuda.Disabled(env) {
		info.CUDA = new(version.String())
	}
	return info, nil
}

// chooseImage returns the image to describe. Of an index, it also returns the architectures, with "" for an entry that names none.
func chooseImage(found *remote.Descriptor) (_ v1.Image, archs []string, _ error) {
	if !found.MediaType.IsIndex() {
		image, err := found.Image()
		return image, nil, err
	}
	index, err := found.ImageIndex()
	if err != nil {
		return nil, nil, err
	}
	manifest, err := index.IndexManifest()
	if err != nil {
		return nil, nil, err
	}
	var arm *v1.Hash
	for _, entry := range manifest.Manifests {
		if entry.Platform == nil {
			archs = append(archs, "")
		} else if entry.Platform.OS == "linux" {
			archs = append(archs, entry.Platform.Architecture)
			if entry.Platform.Architecture == "arm64" {
				arm = &entry.Digest
			}
		}
	}
	if arm != nil && !slices.Contains(archs, "amd64") {
		image, err := index.Image(*arm)
		return image, archs, err
	}
	image, err := found.Image()
	return image, archs, err
}

func exposedPort(file *v1.ConfigFile) int {
	var ports []int
	for exposed := range file.Config.ExposedPorts {
		if port, err := strconv.ParseUint(strings.TrimSuffix(exposed, "/tcp"), 10, 16); err == nil {
			ports = append(ports, int(port))
		}
	}
	if len(ports) != 1 {
		return 0
	}
	return ports[0]
}
