package hostd

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
)

// Nomad removes a group's network namespace after its tasks. Older versions (such as 1.6.2)
// try only once, and the kernel refuses if a process is copying the host's mounts at that
// moment, as each new container does. hostd removes such leaked namespaces once the
// allocation's directory is gone too; until then one of its tasks may be restarted.

// netnsDir is where Nomad mounts network namespaces.
const netnsDir = "/run/netns/"

// leakedNetworks tracks the namespaces that Nomad may leak. It maps each path to its
// allocation's shared directory.
type leakedNetworks struct {
	mu  sync.Mutex
	dir map[string]string
}

// track remembers the network namespace of a task that Nomad gives up.
func (l *leakedNetworks) track(req *hostapi.StartRequest) {
	path := strings.TrimPrefix(req.NetworkPath, "/var")
	if !strings.HasPrefix(path, netnsDir) || req.AllocDir == "" {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.dir == nil {
		l.dir = map[string]string{}
	}
	l.dir[path] = req.AllocDir
}

// remove deletes the namespaces that have outlived their allocation, and returns their
// paths.
func (l *leakedNetworks) remove() (removed []string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for path, dir := range l.dir {
		if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
			delete(l.dir, path) // as a rule
			continue
		}
		if !allocGone(dir) {
			continue
		}
		delete(l.dir, path)
		// Not mounted any more: only the file was left.
		if unmountErr := unix.Unmount(path, unix.MNT_DETACH); unmountErr != nil && !errors.Is(unmountErr, unix.EINVAL) {
			err = errors.Join(err, unmountErr)
			continue
		}
		err = errors.Join(err, os.Remove(path))
		removed = append(removed, path)
	}
	return removed, err
}
