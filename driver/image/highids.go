package image

import (
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/joulecloud/joule/driver/statefile"
)

// High ids, from IDsPerTask up, can be anywhere in 32 bits, as with OpenShift or a
// company's directory service. A task can't have a private mapping of them all, so it gets
// only the blocks that its user and its image's files need.
const (
	highBlock     = 128
	highBlocksMax = 150     // the kernel takes one page of text for a mapping
	highFirst     = 1 << 29 // on the host, in systemd's range for containers too
	usersBytesMax = 4 << 20
)

// IDRange maps a range of a task's ids to the host's.
type IDRange struct {
	Task uint32 `json:"task"`
	Host uint32 `json:"host"`
	Size uint32 `json:"size"`
}

// blocks is a set of blocks of high ids, each named by its first id. Blocks beyond
// highBlocksMax are dropped.
type blocks []uint32

func (b *blocks) add(id uint32) {
	if id < IDsPerTask || id == math.MaxUint32 {
		return
	}
	first := id &^ (highBlock - 1)
	if len(*b) < highBlocksMax && !slices.Contains(*b, first) {
		*b = append(*b, first)
	}
}

// withHigh adds the blocks to the ids of a task.
func (ids IDs) withHigh(b blocks) IDs {
	host := highFirst + (ids.First - idsFirst) // the same spacing between tasks as for the low ids
	for i, first := range b {
		ids.High = append(ids.High, IDRange{Task: first, Host: host + uint32(i)*highBlock, Size: min(highBlock, math.MaxUint32-first)})
	}
	return ids
}

// ranges are all of a task's ids.
func (ids IDs) ranges() []IDRange {
	return append([]IDRange{{Host: ids.First, Size: IDsPerTask}}, ids.High...)
}

// onHost maps a task's id to the host's. It returns false if the id isn't mapped.
func (ids IDs) onHost(id uint32) (uint32, bool) {
	for _, r := range ids.ranges() {
		if id >= r.Task && id-r.Task < r.Size {
			return r.Host + id - r.Task, true
		}
	}
	return 0, false
}

// hasHostID reports whether a host id is mapped into the task.
func (ids IDs) hasHostID(host uint32) bool {
	return slices.ContainsFunc(ids.ranges(), func(r IDRange) bool { return host >= r.Host && host-r.Host < r.Size })
}

// highIDs returns the blocks that a task needs: first for the requested ids, then for its
// layers.
func (s *Store) highIDs(layers []string, asked []uint32) (blocks, error) {
	var out blocks
	for _, id := range asked {
		out.add(id)
	}
	for _, l := range layers {
		s.mu.Lock()
		high := s.layers[l].rec.High
		s.mu.Unlock()
		if high == nil { // unpacked by a version that didn't note it
			var err error
			if high, err = s.scanHighIDs(l); err != nil {
				return nil, err
			}
		}
		for _, first := range high {
			out.add(first)
		}
	}
	return out, nil
}

// withUserBlocks returns the blocks of the ids in a layer's /etc/passwd and /etc/group,
// followed by others. A task's user may be given by name and own no file.
func withUserBlocks(dir string, others blocks) blocks {
	out := blocks{}
	if root, err := os.OpenRoot(dir); err == nil {
		for _, name := range []string{"etc/passwd", "etc/group"} {
			b, _ := readSmall(root, name, usersBytesMax) // most layers have none
			for line := range strings.Lines(string(b)) {
				for _, field := range strings.Split(strings.TrimSpace(line), ":") {
					if id, err := strconv.ParseUint(field, 10, 32); err == nil {
						out.add(uint32(id))
					}
				}
			}
		}
		_ = root.Close() // only read
	}
	for _, first := range others {
		out.add(first)
	}
	return out
}

// scanHighIDs finds a layer's high ids by walking its files, and stores them in its record.
func (s *Store) scanHighIDs(layer string) (blocks, error) {
	high := blocks{}
	err := filepath.WalkDir(s.path(layersDir, layer, fsDir), func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok {
			high.add(st.Uid)
			high.add(st.Gid)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	path := s.path(layersDir, layer, layerFile)
	rec, err := statefile.Read[layerRecord](path)
	if err != nil {
		return nil, err
	}
	high = withUserBlocks(s.path(layersDir, layer, fsDir), high)
	rec.High = high
	if err := statefile.Write(path, rec); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.layers[layer].rec.High = high
	return high, nil
}
