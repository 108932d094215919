// Package model reads the references of models' files, and asks a Hugging Face hub what a repository has.
// The CLI uses it to pin a reference, and hosts to download the files.
package model

import (
	"cmp"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Kind is where a model comes from.
type Kind int

// The kinds of source.
const (
	Hub      Kind = iota + 1 // hf://ORG/NAME[@REVISION][/PATTERN]
	Artifact                 // oci://REGISTRY/NAME[:TAG][@sha256:DIGEST]
	File                     // https://HOST/PATH#sha256=DIGEST
)

// Limits of one model.
const (
	FilesMax    = 10_000
	patternsMax = 64
	pathMax     = 1024
	sourceMax   = 8192
)

// Source is a parsed reference.
type Source struct {
	Kind     Kind
	Location string // a hub's repository, an OCI reference, or a URL without its fragment
	Revision string // of a repository: a branch, a tag or a commit
	Pattern  string // of a repository: the files to take; "": all
	SHA256   string // of a file, in hex
}

var (
	hubPattern    = regexp.MustCompile(`^(\w[\w.-]{0,95}/\w[\w.-]{0,95})(?:@(refs/(?:pr|convert)/[\w.-]+|[^/@\s]+))?(?:/(.*))?$`)
	commitPattern = regexp.MustCompile(`^[0-9a-f]{40}$`)
	sha256Pattern = regexp.MustCompile(`^[0-9a-f]{64}$`)
	ociPattern    = regexp.MustCompile(`^[\w.-]+(:\d+)?(/[a-z0-9][a-z0-9._-]*)+(:\w[\w.-]*)?(@sha256:[0-9a-f]{64})?$`)
)

// Parse reads a reference. Its error says which forms exist.
func Parse(text string) (Source, error) {
	scheme, rest, hasScheme := strings.Cut(text, "://")
	if !hasScheme {
		scheme, rest = "", text
	}
	if len(text) <= sourceMax && printable(text) {
		switch strings.ToLower(scheme) {
		case "hf":
			return parseHub(rest, text)
		case "http", "https":
			return parseFile(text)
		case "oci", "":
			registry, _, _ := strings.Cut(rest, "/")
			if ociPattern.MatchString(rest) && (hasScheme || strings.ContainsAny(registry, ".:")) {
				return Source{Kind: Artifact, Location: rest}, nil
			}
		}
	}
	return Source{}, fmt.Errorf("must be hf://ORG/NAME, oci://REGISTRY/NAME:TAG or https://HOST/FILE#sha256=DIGEST (got %.200q)", text)
}

func parseHub(rest, text string) (Source, error) {
	bad := fmt.Errorf("must be hf://ORG/NAME, optionally followed by @REVISION and /FILES (got %.200q)", text)
	m := hubPattern.FindStringSubmatch(rest)
	if m == nil {
		return Source{}, bad
	}
	revision, err := url.PathUnescape(cmp.Or(m[2], "main"))
	if err != nil || CheckPath(revision) != nil {
		return Source{}, bad
	}
	if m[3] != "" && CheckPatterns([]string{m[3]}) != nil {
		return Source{}, bad
	}
	return Source{Kind: Hub, Location: m[1], Revision: revision, Pattern: m[3]}, nil
}

func parseFile(text string) (Source, error) {
	location, fragment, _ := strings.Cut(text, "#")
	digest, ok := strings.CutPrefix(strings.ToLower(fragment), "sha256=")
	if !ok || !sha256Pattern.MatchString(digest) {
		return Source{}, fmt.Errorf("a URL must end with #sha256= and the file's SHA-256; a Hugging Face repository is hf://ORG/NAME (got %.200q)", text)
	}
	u, err := url.Parse(location)
	if err != nil || u.Hostname() == "" || u.User != nil || CheckPath(path.Base(u.Path)) != nil {
		return Source{}, fmt.Errorf("a URL must name a host and a file, and no user (got %.200q)", text)
	}
	return Source{Kind: File, Location: location, SHA256: digest}, nil
}

// String returns the reference in the form that Parse reads.
func (s Source) String() string {
	switch s.Kind {
	case Hub:
		text := "hf://" + s.Location + "@" + strings.ReplaceAll(url.PathEscape(s.Revision), "@", "%40")
		if s.Pattern != "" {
			text += "/" + s.Pattern
		}
		return text
	case Artifact:
		return "oci://" + s.Location
	default:
		return s.Location + "#sha256=" + s.SHA256
	}
}

// Short names the source for people, without digests or a URL's query, which may be a signature.
func (s Source) Short() string {
	switch s.Kind {
	case Hub:
		return "hf://" + s.Location
	case Artifact:
		name, _, _ := strings.Cut(s.Location, "@")
		return "oci://" + name
	default:
		name, _, _ := strings.Cut(s.Location, "?")
		return name
	}
}

// Pinned reports whether the reference can only ever mean the same bytes.
func (s Source) Pinned() bool {
	switch s.Kind {
	case Hub:
		return commitPattern.MatchString(s.Revision)
	case Artifact:
		return strings.Contains(s.Location, "@")
	default:
		return true
	}
}

// Name is the last part of the repository's name, or the file's name.
func (s Source) Name() string {
	if s.Kind == File {
		u, _ := url.Parse(s.Location) // Parse has checked it
		return path.Base(u.Path)
	}
	name, _, _ := strings.Cut(path.Base(s.Short()), ":")
	return name
}

func printable(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}

// CheckPath refuses a file's path that could leave its model's directory.
func CheckPath(name string) error {
	bad := slices.ContainsFunc(strings.Split(name, "/"), func(part string) bool {
		return part == "" || part == "." || part == ".." || len(part) > 255
	})
	if bad || len(name) > pathMax || !printable(name) {
		return fmt.Errorf("a file's path must be relative, without . or .. (got %.200q)", name)
	}
	return nil
}

// CheckPatterns checks the patterns that choose a model's files.
func CheckPatterns(patterns []string) error {
	if len(patterns) > patternsMax {
		return fmt.Errorf("must be at most %d patterns (got %d)", patternsMax, len(patterns))
	}
	for _, p := range patterns {
		_, err := path.Match(p, "")
		if err != nil || p == "" || len(p) > pathMax {
			return fmt.Errorf("must be patterns such as \"*.safetensors\" (got %.200q)", p)
		}
	}
	return nil
}

// Includes reports whether a file is wanted: it matches the source's pattern, and one of patterns if there are any.
func (s Source) Includes(patterns []string, file string) bool {
	if s.Pattern != "" && !matches(s.Pattern, file) {
		return false
	}
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(p string) bool { return matches(p, file) })
}

// matches tries a pattern on a file's name, its path, and the paths of its directories.
func matches(pattern, file string) bool {
	pattern = strings.TrimSuffix(pattern, "/")
	candidates := []string{path.Base(file)}
	for dir := file; dir != "." && dir != "/"; dir = path.Dir(dir) {
		candidates = append(candidates, dir)
	}
	return slices.ContainsFunc(candidates, func(name string) bool {
		ok, _ := path.Match(pattern, name) // CheckPatterns has checked it
		return ok
	})
}
