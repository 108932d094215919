package hostd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/joulecloud/joule/driver/cdi"
	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/diskuse"
	"github.com/joulecloud/joule/driver/image"
)

// Health checks the things that may break while a host runs: free disk space, the registry
// auth file and the CDI specs. hostd (for Nomad), `joule hostd --check` and `joule doctor`
// all use it, so that they agree. The zero value checks this machine.
type Health struct {
	Root  string                              // put before every path; "": the machine's own root
	Space func(string) (diskuse.Space, error) // statfs(2) unless it is set

	mu   sync.Mutex
	full map[string]bool // directories that were full when they were last looked at
}

const authFileField = "images.auth_file"

// Examine reports what is broken. It makes local checks only.
func (h *Health) Examine(c *Config) Faults {
	var faults Faults
	for _, dir := range []struct{ field, path string }{{"data_dir", c.DataDir}, {"images.cache_dir", c.Images.CacheDir}} {
		if fault := h.checkSpace(dir.field, dir.path); fault != nil {
			faults = append(faults, *fault)
		}
	}
	if c.Images.AuthFile != "" {
		if fault := image.CheckAuthFile(h.Root + c.Images.AuthFile); fault != nil {
			faults = append(faults, Fault{authFileField, h.stripRoot(fault.Problem), h.stripRoot(fault.Advice)})
		}
	}
	if !driverLoadedIn(h.Root) && !c.GPU.Set {
		return faults // nobody expects a GPU here
	}
	dirs := make(cdi.Dirs, len(c.GPU.CDIDirs))
	for i, d := range c.GPU.CDIDirs {
		dirs[i] = h.Root + d
	}
	specFaults := []error{dirs.Void(), dirs.Stale(h.Root)}
	if c.Isolation.UserNamespace != container.Off {
		specFaults = append(specFaults, dirs.Closed(h.Root))
	}
	if err := errors.Join(specFaults...); err != nil {
		problem, advice, _ := strings.Cut(strings.ReplaceAll(h.stripRoot(err.Error()), "\n", "; "), ": ")
		faults = append(faults, Fault{"gpu.cdi_dirs", problem, advice})
	}
	return faults
}

// stripRoot removes Root from the paths in a message, since users don't know it.
func (h *Health) stripRoot(text string) string {
	if h.Root == "" {
		return text
	}
	return strings.ReplaceAll(text, h.Root, "")
}

// checkSpace returns a fault if the disk of dir is full or can't be queried. dir need not
// exist yet.
func (h *Health) checkSpace(field, dir string) *Fault {
	at := h.Root + dir
	for at != "/" {
		if _, err := os.Stat(at); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		at = filepath.Dir(at)
	}
	statfs := h.Space
	if statfs == nil {
		statfs = diskuse.Statfs
	}
	s, err := statfs(at)
	if err != nil {
		return &Fault{field, h.stripRoot(err.Error()), "see whether its disk is there"}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	problem, advice := s.Problem(h.full[dir])
	if h.full == nil {
		h.full = map[string]bool{}
	}
	h.full[dir] = problem != ""
	if problem == "" {
		return nil
	}
	return &Fault{field, dir + " " + problem, advice}
}
