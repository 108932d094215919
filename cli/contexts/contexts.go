// Package contexts keeps what `joule login` saves of each cluster, in files that only their
// owner can read:
//
//	current                      the name of the current context
//	contexts/NAME/context.json   the address, and who is logged in
//	contexts/NAME/ca.pem, token  if the cluster needs them
//	contexts/NAME/receipts/      the keys that sign its receipts, and the last checkpoint seen
package contexts

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/settlement/textfile"
)

// Store is the directory of the contexts; "" if the user has none.
type Store string

// Context is one saved login.
type Context struct {
	Name    string `json:"name"`
	Addr    string `json:"addr"`
	Person  string `json:"person"`
	Role    string `json:"role"`
	Cluster string `json:"cluster"` // its id in hex; "": not known yet
	SSHKey  string `json:"ssh_key"` // a path; "": the agent, or the usual file

	dir string
}

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// New returns an empty context, which Save stores under the name.
func (s Store) New(name string) (*Context, error) {
	switch {
	case s == "":
		return nil, errors.New("there is no directory for contexts: set HOME or XDG_CONFIG_HOME")
	case !validName.MatchString(name):
		return nil, fmt.Errorf("context: want 1 to 64 letters, digits, dots, underscores or dashes, got %.80q", name)
	}
	return &Context{Name: name, dir: filepath.Join(string(s), "contexts", name)}, nil
}

// Load reads a saved context.
func (s Store) Load(name string) (*Context, error) {
	c, err := s.New(name)
	if err != nil {
		return nil, err
	}
	text, err := textfile.Read(c.file())
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("context %q not found", name)
	}
	if err == nil {
		err = json.Unmarshal(text, c)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.file(), err)
	}
	c.Name = name // its directory may have been renamed
	return c, nil
}

// List returns the saved contexts by name.
func (s Store) List() ([]*Context, error) {
	all := []*Context{}
	dirs, _ := os.ReadDir(filepath.Join(string(s), "contexts")) // missing before the first login
	for _, dir := range dirs {
		if !dir.IsDir() {
			continue
		}
		c, err := s.Load(dir.Name())
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	return all, nil
}

// Current returns the name of the current context, or "".
func (s Store) Current() string {
	if s == "" {
		return ""
	}
	name, _ := textfile.Read(s.currentFile())
	return textfile.Trim(string(name))
}

// Use makes a saved context the current one.
func (s Store) Use(name string) error {
	if _, err := s.Load(name); err != nil {
		return err
	}
	return replace(s.currentFile(), []byte(name+"\n"))
}

// Remove deletes a context with its token.
func (s Store) Remove(name string) error {
	if name == "" {
		return errors.New("there is no current context")
	}
	c, err := s.New(name)
	if err != nil {
		return err
	}
	if s.Current() == name {
		err = os.Remove(s.currentFile())
	} else if ifExists(c.dir) == "" {
		return fmt.Errorf("context %q not found", name)
	}
	return errors.Join(err, os.RemoveAll(c.dir))
}

func (s Store) currentFile() string { return filepath.Join(string(s), "current") }

func (c *Context) file() string { return filepath.Join(c.dir, "context.json") }

// CAFile returns the path of the saved certificates, or "".
func (c *Context) CAFile() string { return ifExists(filepath.Join(c.dir, "ca.pem")) }

// TokenFile returns the path of the saved token, or "".
func (c *Context) TokenFile() string { return ifExists(filepath.Join(c.dir, "token")) }

// ReceiptsDir returns the directory of what is pinned of the cluster's log of receipts.
func (c *Context) ReceiptsDir() string { return filepath.Join(c.dir, "receipts") }

// Save stores the context with a copy of caFile and the token. Either may be "".
func (c *Context) Save(caFile, token string) (err error) {
	var ca []byte
	if caFile != "" {
		if ca, err = textfile.Read(caFile); err != nil {
			return err
		}
	}
	// The old token goes first, so that a crash can't leave it beside a new address.
	if err := errors.Join(c.SaveToken(""), replace(filepath.Join(c.dir, "ca.pem"), ca), c.saveJSON()); err != nil {
		return err
	}
	return c.SaveToken(token)
}

// SaveToken replaces the saved token.
func (c *Context) SaveToken(token string) error {
	return replace(filepath.Join(c.dir, "token"), []byte(token))
}

// PinCluster remembers the cluster's id at the first call, and refuses another one later. A
// server can't then have an order signed for a different cluster.
func (c *Context) PinCluster(id []byte) error {
	got := hex.EncodeToString(id)
	if c.Cluster == "" {
		c.Cluster = got
		return c.saveJSON()
	}
	if got != c.Cluster {
		return fmt.Errorf("context %s is for cluster %s, and the server says that it is cluster %s", c.Name, c.Cluster, got)
	}
	return nil
}

func (c *Context) saveJSON() error {
	text, _ := json.MarshalIndent(c, "", "  ") // strings always encode
	return replace(c.file(), append(text, '\n'))
}

func ifExists(path string) string {
	if _, err := os.Stat(path); err != nil {
		return ""
	}
	return path
}

// replace writes a file in one step, with mode 0600. Empty content removes it.
func replace(path string, content []byte) error {
	if len(content) == 0 {
		return os.RemoveAll(path)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, content, 0o600)
}
