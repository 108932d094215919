package oci

import (
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"

	"github.com/opencontainers/runtime-spec/specs-go"
)

// labelPrefix keeps a job's labels from being annotations that a runtime obeys.
const labelPrefix = "joule.label."

func (t *Task) annotations() map[string]string {
	if len(t.Labels) == 0 {
		return nil
	}
	out := map[string]string{}
	for k, v := range t.Labels {
		out[labelPrefix+k] = v
	}
	return out
}

// memoryMounts returns the job's tmpfs mounts. If the job sets the size of /dev/shm, it
// changes that mount in standard.
func (t *Task) memoryMounts(standard []specs.Mount) []specs.Mount {
	for i := range standard {
		if m := &standard[i]; m.Destination == "/dev/shm" && t.ShmBytes > 0 {
			m.Options = append(slices.Clone(m.Options[:len(m.Options)-1]), fmt.Sprintf("size=%d", t.ShmBytes))
		}
	}
	var out []specs.Mount
	for _, m := range t.Tmpfs {
		mode := m.Mode
		if mode == 0 {
			mode = 0o1777
		}
		opts := []string{"nosuid", "noexec", "nodev", fmt.Sprintf("mode=%o", mode)}
		if m.Bytes > 0 {
			opts = append(opts, fmt.Sprintf("size=%d", m.Bytes))
		}
		out = append(out, specs.Mount{Destination: path.Clean(m.Target), Type: "tmpfs", Source: "tmpfs", Options: opts})
	}
	return out
}

// addGroups adds groups, by their names in an image's root or by their ids.
func addGroups(root string, gids []uint32, names []string) ([]uint32, error) {
	for _, name := range names {
		gid, err := strconv.ParseUint(name, 10, 32)
		if err != nil {
			found := false
			err = Host{Root: root}.scan("group", func(f []string) bool {
				if len(f) >= 3 && f[0] == name {
					gid, err = strconv.ParseUint(f[2], 10, 32)
					found = err == nil
				}
				return !found
			})
			if err != nil && !errors.Is(err, os.ErrNotExist) {
				return nil, fmt.Errorf("group_add: look up %q in the image: %w", name, err)
			}
			if !found {
				return nil, fmt.Errorf("group_add: the image has no group %q in its /etc/group", name)
			}
		}
		if !slices.Contains(gids, uint32(gid)) {
			gids = append(gids, uint32(gid))
		}
	}
	return gids, nil
}
