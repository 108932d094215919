package image

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/joulecloud/joule/settlement/textfile"
)

// logins is a file with registries' passwords, as `docker login` and `podman login`
// write it.
type logins struct {
	Auths       map[string]json.RawMessage `json:"auths"`
	CredsStore  string                     `json:"credsStore"`
	CredHelpers map[string]string          `json:"credHelpers"`
}

// AuthFileFault is why a file of passwords can't be used.
type AuthFileFault struct {
	Problem string // with the file's name
	Advice  string // what to do about it
}

// Error implements error.
func (f *AuthFileFault) Error() string { return f.Problem + ": " + f.Advice }

// CheckAuthFile returns a fault if the auth file is unusable, which would fail every pull.
func CheckAuthFile(path string) *AuthFileFault {
	_, fault := readLogins(path)
	return fault
}

// HelperOnlyWarning returns a warning if the auth file has no passwords and names a
// credential helper, and "" otherwise.
func HelperOnlyWarning(path string) string {
	l, fault := readLogins(path)
	if fault != nil {
		return ""
	}
	program := l.CredsStore
	for _, helper := range l.CredHelpers {
		program = helper
	}
	for _, entry := range l.Auths {
		var a authn.AuthConfig
		if json.Unmarshal(entry, &a) == nil && a != (authn.AuthConfig{}) {
			return ""
		}
	}
	if program == "" {
		return ""
	}
	return fmt.Sprintf("%s has no password: it leaves them to docker-credential-%s, which isn't asked here", path, program)
}

func readLogins(path string) (*logins, *AuthFileFault) {
	fault := func(advice, format string, args ...any) (*logins, *AuthFileFault) {
		return nil, &AuthFileFault{fmt.Sprintf(format, args...), advice}
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fault("write it with docker login or podman login, or take auth_file out of the configuration", "%s isn't there", path)
	case err != nil:
		return fault("make it readable for root", "%v", err)
	case !info.Mode().IsRegular():
		return fault("name a file", "%s is no file", path)
	case info.Mode().Perm()&0o077 != 0:
		return fault("chmod 0600 "+path, "%s has mode %04o: others can read its passwords", path, info.Mode().Perm())
	}
	b, err := textfile.Read(path)
	if err != nil {
		return fault("make it readable for root, and UTF-8", "%v", err)
	}
	l := &logins{}
	if err := json.Unmarshal(b, l); err != nil {
		return fault("write it anew with docker login or podman login", "%s is not of Docker's format: %v", path, err)
	}
	return l, nil
}

// auth finds the login for a registry or repository in the supplier's auth file. It reads
// the file each time, so that changes take effect at once.
func (c *Config) auth(of authn.Resource) (authn.Authenticator, error) {
	if c.AuthFile == "" {
		return authn.Anonymous, nil
	}
	l, fault := readLogins(c.AuthFile)
	if fault != nil {
		return nil, fmt.Errorf("images.auth_file: %w", fault)
	}
	for _, key := range l.keys(of) {
		var a authn.AuthConfig
		if err := json.Unmarshal(l.Auths[key], &a); err != nil {
			return nil, fmt.Errorf("images.auth_file: %s: the entry of %q: %w", c.AuthFile, key, err)
		}
		if a != (authn.AuthConfig{}) { // an empty entry means that a credential helper has the secret
			return authn.FromConfig(a), nil
		}
	}
	return authn.Anonymous, nil
}

// addHelperHint adds a hint to a registry's denial if the auth file leaves that registry's
// password to a credential helper.
func (c *Config) addHelperHint(of authn.Resource, refusal error) error {
	var denied *deniedError
	if !errors.As(refusal, &denied) {
		return refusal
	}
	if auth, err := c.auth(of); err != nil || auth != authn.Anonymous {
		return refusal
	}
	if why := c.helperHint(of); why != "" {
		return &deniedError{fmt.Errorf("%w; %s", refusal, why)}
	}
	return refusal
}

// helperHint explains that a registry's password is kept by a credential helper, which
// hostd doesn't run. It returns "" if no helper is configured.
func (c *Config) helperHint(of authn.Resource) string {
	if c.AuthFile == "" {
		return ""
	}
	l, fault := readLogins(c.AuthFile)
	if fault != nil {
		return ""
	}
	program, key := l.CredsStore, "credsStore"
	for host, helper := range l.CredHelpers {
		if slices.Contains(registryNames(of.RegistryStr()), trimScheme(host)) {
			program, key = helper, "credHelpers"
		}
	}
	if program == "" {
		return ""
	}
	return fmt.Sprintf("images.auth_file has no password for %s: it leaves that to the program docker-credential-%s (%s), which isn't asked here; put the password itself into %s: log in with a configuration that has no %s",
		of.RegistryStr(), program, key, c.AuthFile, key)
}

// keys returns the keys of the entries that match a registry or repository, best first:
// Podman's entries for part of a registry, longest first, then the registry's own. It skips
// the other secrets that Docker keeps under longer URLs
// ("https://index.docker.io/v1/refresh-token"), which aren't logins.
func (l *logins) keys(of authn.Resource) []string {
	type entry struct {
		key  string
		rank int
	}
	var fit []entry
	names := registryNames(of.RegistryStr())
	repo := strings.TrimPrefix(strings.TrimPrefix(of.String(), of.RegistryStr()), "/")
	for key := range l.Auths {
		bare := trimScheme(key)
		host, path, _ := strings.Cut(bare, "/")
		if !slices.Contains(names, host) {
			continue
		}
		part := strings.TrimSuffix(path, "/")
		switch {
		case bare == key && part != "" && (repo == part || strings.HasPrefix(repo, part+"/")):
			fit = append(fit, entry{key, 10 + len(part)})
		case key == authn.DefaultAuthKey:
			fit = append(fit, entry{key, 3})
		case part == "":
			fit = append(fit, entry{key, 2})
		case part == "v1" || part == "v2":
			fit = append(fit, entry{key, 1})
		}
	}
	slices.SortFunc(fit, func(a, b entry) int {
		if a.rank != b.rank {
			return b.rank - a.rank
		}
		return strings.Compare(a.key, b.key)
	})
	out := make([]string, len(fit))
	for i, e := range fit {
		out[i] = e.key
	}
	return out
}

// registryNames returns a registry's aliases in an auth file.
func registryNames(host string) []string {
	if host == name.DefaultRegistry {
		return []string{host, "docker.io", "registry-1.docker.io"}
	}
	return []string{host}
}

func trimScheme(key string) string {
	return strings.TrimPrefix(strings.TrimPrefix(key, "https://"), "http://")
}
