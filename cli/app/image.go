package app

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/joulecloud/joule/settlement/refusal"
)

// IsDir reports whether source is written as a directory, and not as an image.
func IsDir(source string) bool {
	return strings.HasPrefix(source, ".") || strings.HasPrefix(source, "/") || strings.HasSuffix(source, "/")
}

var (
	notInName = regexp.MustCompile(`[^a-z0-9]+`)
	digest    = regexp.MustCompile(`(sha256:[0-9a-f]{12})[0-9a-f]{52}`)
)

// NameOf returns the name that an app gets from its image or directory.
func NameOf(source string) (string, error) {
	whole, _ := filepath.Abs(source)
	if !IsDir(source) {
		ref, err := name.ParseReference(source)
		if err != nil {
			return "", failure(refusal.ExitInvalid, "IMAGE: must be an image such as registry.example/shop:7, or a directory such as ./shop (got %.100q)", source)
		}
		whole = ref.Context().RepositoryStr()
	}
	return strings.Trim(notInName.ReplaceAllString(strings.ToLower(path.Base(whole)), "-"), "-"), nil
}

// ShortImage abbreviates the digests in a text.
func ShortImage(text string) string { return digest.ReplaceAllString(text, "$1") }

// Resolve adds its digest to an image's name, so that all hosts and a later rollback get the same
// bytes. port is the image's only exposed TCP port, or 0. An error that is no *Error means that the
// registry doesn't tell this machine; hosts may still get the image.
func Resolve(ctx context.Context, image string) (pinned string, port int, _ error) {
	ref, err := name.ParseReference(image)
	if err != nil {
		return image, 0, err
	}
	found, err := remote.Get(ref, remote.WithContext(ctx), remote.WithAuthFromKeychain(authn.DefaultKeychain))
	if refused, ok := errors.AsType[*transport.Error](err); ok && refused.StatusCode == http.StatusNotFound {
		return image, 0, failure(refusal.ExitNotFound, "IMAGE: its registry has no %s", image)
	} else if err != nil {
		return image, 0, err
	}
	tagged, _, _ := strings.Cut(image, "@")
	return tagged + "@" + found.Digest.String(), exposedPort(found), nil
}

func exposedPort(found *remote.Descriptor) int {
	img, err := found.Image()
	if err != nil {
		return 0
	}
	file, err := img.ConfigFile()
	if err != nil {
		return 0
	}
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

// Build builds a directory's Dockerfile with buildah, or else docker, and pushes the image to a
// repository. Each build has a tag of its own, so that the registry keeps it for a rollback.
func Build(ctx context.Context, dir, repository string, log io.Writer) (image string, _ error) {
	image = repository + ":" + time.Now().UTC().Format("20060102-150405")
	tag, err := name.NewTag(image, name.StrictValidation)
	if err != nil || strings.HasPrefix(image, "-") {
		return "", failure(refusal.ExitInvalid, "--registry: a directory's image needs a place that hosts can pull from, such as registry.example/acme (got %.100q)", strings.Trim(path.Dir(repository), "/"))
	}
	dir, _ = filepath.Abs(dir)
	files := []string{filepath.Join(dir, "Dockerfile"), filepath.Join(dir, "Containerfile")}
	i := slices.IndexFunc(files, func(file string) bool { _, err := os.Stat(file); return err == nil })
	if i < 0 {
		return "", failure(refusal.ExitInvalid, "IMAGE: there is no %s", files[0])
	}
	builder, build, push := "buildah", []string{"build", "--layers"}, []string{"push"}
	if _, err := exec.LookPath(builder); err != nil {
		builder, build = "docker", build[:1]
	} else if host, _, _ := net.SplitHostPort(tag.RegistryStr()); host == "localhost" || net.ParseIP(host).IsLoopback() {
		push = append(push, "--tls-verify=false") // as docker does by itself
	}
	for _, args := range [][]string{append(build, "--file", files[i], "--tag", image, dir), append(push, image)} {
		cmd := exec.CommandContext(ctx, builder, args...)
		cmd.Stdout, cmd.Stderr = log, log
		if err := cmd.Run(); errors.Is(err, exec.ErrNotFound) {
			return "", failure(refusal.ExitInvalid, "IMAGE: building a directory needs buildah or docker on PATH")
		} else if err != nil {
			return "", failure(refusal.ExitInternal, "%s %s: %v; nothing was deployed", builder, args[0], err)
		}
	}
	return image, nil
}
