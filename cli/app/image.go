package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/joulecloud/joule/cli/internal/imageinfo"
	"github.com/joulecloud/joule/internal/cuda"
	"github.com/joulecloud/joule/settlement/refusal"
)

var digest = regexp.MustCompile(`(sha256:[0-9a-f]{12})[0-9a-f]{52}`)

// hostFile matches an image that the driver reads from a file on its host.
var hostFile = regexp.MustCompile(`^(oci|oci-archive|docker-archive):`)

var errHostFile = errors.New("the image is a file on the hosts, and has no registry")

// ShortImage abbreviates the digests in a text.
func ShortImage(text string) string { return digest.ReplaceAllString(text, "$1") }

// Resolve adds its digest to an image's name, so that all hosts and a later rollback get the same
// bytes. port is the image's only exposed TCP port, or 0. An error that is no *Error means that the
// registry doesn't tell this machine; hosts may still get the image.
func Resolve(ctx context.Context, image string) (pinned string, port int, _ error) {
	found, err := ReadImage(ctx, image)
	return found.Pinned, found.Port, err
}

// Image is what a registry says of an image. Zero fields aren't known.
type Image struct {
	Pinned string
	Port   int
	Bytes  int64
	CUDA   string // the version that its variables or its tag name

	LackedArch string // see nomad.Requirements

	Warning string // for the user, if the look-up has failed
}

// ReadImage is Resolve with all that placement needs. With an error, it returns what the image's name says.
func ReadImage(ctx context.Context, image string) (Image, error) {
	out := Image{Pinned: image, CUDA: cuda.InTag(image).String()}
	if hostFile.MatchString(image) {
		return out, errHostFile
	}
	found, err := imageinfo.Read(ctx, image)
	if refused, ok := errors.AsType[*transport.Error](err); ok && refused.StatusCode == http.StatusNotFound && found.Digest == "" {
		return out, failure(refusal.ExitNotFound, "IMAGE: its registry has no %s", image)
	}
	if err != nil {
		out.Warning = fmt.Sprintf("the image's size and CUDA variables are unknown, so they can't guide the choice of a host: %v", err)
	}
	if found.Digest == "" {
		return out, err
	}
	tagged, _, _ := strings.Cut(image, "@")
	out.Pinned, out.Port, out.Bytes = tagged+"@"+found.Digest, found.Port, found.Bytes
	if found.CUDA != nil {
		out.CUDA = *found.CUDA
	}
	if found.LackedArch != nil {
		out.LackedArch = *found.LackedArch
	}
	return out, nil
}

func buildTag(repository, label string) (name.Tag, error) {
	tag, err := name.NewTag(repository+":"+label, name.StrictValidation)
	if err != nil || strings.HasPrefix(repository, "-") {
		return tag, failure(refusal.ExitInvalid, "--registry or JOULE_REGISTRY: building a directory needs a registry that hosts can pull from, such as registry.example/acme (got %.100q)",
			strings.TrimSuffix(repository, "/"+path.Base(repository)))
	}
	return tag, nil
}

// Unbuilt returns a name that stands for a directory's image in a dry run.
func Unbuilt(repository string) (image string, _ error) {
	tag, err := buildTag(repository, "to-be-built")
	return tag.String(), err
}

// Build builds a directory's Dockerfile with buildah, or else docker, and pushes the image to a
// repository. Each build has a tag of its own, so that the registry keeps it for a rollback.
func Build(ctx context.Context, dir, repository string, log io.Writer) (image string, _ error) {
	return build(ctx, Source{Image: dir, Dockerfile: dockerfile(dir)}, repository, log)
}

func build(ctx context.Context, src Source, repository string, log io.Writer) (image string, _ error) {
	tag, err := buildTag(repository, time.Now().UTC().Format("20060102-150405"))
	if err != nil {
		return "", err
	}
	image = tag.String()
	dir, _ := filepath.Abs(src.Image)
	file, _ := filepath.Abs(src.Dockerfile)
	// With one time for all files, a fresh checkout gives the same layers, which hosts have already.
	// OCI's format would ignore SHELL and ONBUILD.
	builder, build, push := "buildah", []string{"build", "--layers", "--timestamp", "0", "--format", "docker"}, []string{"push"}
	if _, err := exec.LookPath(builder); err != nil {
		builder, build = "docker", build[:1]
	} else if host, _, _ := net.SplitHostPort(tag.RegistryStr()); host == "localhost" || net.ParseIP(host).IsLoopback() {
		push = append(push, "--tls-verify=false") // as docker does by itself
	}
	for arg := range strings.FieldsFuncSeq(src.BuildArgs, func(r rune) bool { return r == 0 }) {
		build = append(build, "--build-arg="+arg)
	}
	build = append(build, "--platform="+cmp.Or(src.Platform, "linux/amd64"))
	for _, args := range [][]string{append(build, "--file", file, "--tag", image, dir), append(push, image)} {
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
