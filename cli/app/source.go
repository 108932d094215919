package app

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"

	"github.com/joulecloud/joule/settlement/refusal"
)

// IsDir reports whether source is written as a directory, and not as an image.
func IsDir(source string) bool {
	return dirPattern.MatchString(source)
}

// dirPattern also matches Windows' paths. No image has a backslash, or a drive in front.
var dirPattern = regexp.MustCompile(`^[./]|/$|\\|^[A-Za-z]:/`)

// toSlash is a variable so that tests on Linux can use Windows' separator.
var toSlash = filepath.ToSlash

// dockerfile returns the file from which a directory is built, or "".
func dockerfile(dir string) string {
	for _, base := range []string{"Dockerfile", "Containerfile"} {
		if _, err := os.Stat(filepath.Join(dir, base)); err == nil {
			return filepath.Join(dir, base)
		}
	}
	return ""
}

// CheckSource refuses what isn't there, and what would be taken for an image by mistake. Docker Hub
// lends its names to anybody, so "apps/shop" could run a stranger's image with the app's secrets.
func CheckSource(source string) error {
	info, err := os.Stat(source)
	switch isFile := err == nil && !info.IsDir(); {
	case isFile && (strings.HasSuffix(source, ".hcl") || strings.HasSuffix(source, ".nomad")):
		return failure(refusal.ExitInvalid, "IMAGE: %.100q is a job file: submit it with `nomad job run`", source)
	case isFile && (IsDir(source) || dockerfile(filepath.Dir(source)) == filepath.Clean(source)):
		return failure(refusal.ExitInvalid, "IMAGE: %.100q is a file: give an image, or a directory with a Dockerfile, such as .", source)
	case IsDir(source) && dockerfile(source) == "":
		whole, _ := filepath.Abs(source)
		return failure(refusal.ExitInvalid, "IMAGE: there is no %s", filepath.Join(whole, "Dockerfile"))
	case !IsDir(source) && dockerfile(source) != "":
		return failure(refusal.ExitInvalid, "IMAGE: write ./%s for the directory, or %[1]s:latest for the registry's image", source)
	}
	return nil
}

// CheckImage refuses an app's own name in place of its image: other commands take that name, and
// here it would replace the app by Docker Hub's image of the same name.
func (a *App) CheckImage(source string) error {
	if a.Spec == nil || source != a.Spec.Name {
		return nil
	}
	if repository, _, _ := strings.Cut(strings.Replace(a.Spec.Image, "@", ":", 1), ":"); repository == source {
		return nil
	}
	return failure(refusal.ExitInvalid, "IMAGE: write --name %s to keep the app's image, or %[1]s:latest for Docker Hub's", source)
}

var notInName = regexp.MustCompile(`[^a-z0-9]+`)

// NameOf returns the name that an app gets from its image or directory.
func NameOf(source string) (string, error) {
	whole, _ := filepath.Abs(source)
	whole = toSlash(whole)
	if !IsDir(source) {
		ref, err := name.ParseReference(source)
		if err != nil {
			return "", failure(refusal.ExitInvalid, "IMAGE: must be an image such as registry.example/shop:7, or a directory such as ./shop (got %.100q)", source)
		}
		whole = ref.Context().RepositoryStr()
	}
	return strings.Trim(notInName.ReplaceAllString(strings.ToLower(path.Base(whole)), "-"), "-"), nil
}
