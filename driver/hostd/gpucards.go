package hostd

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/statefile"
)

// cardsFile has the GPUs that were ever in this machine.
const cardsFile = "gpus.json"

// cards records every GPU ever seen in this host, across restarts, so that a missing one is
// noticed. A supplier who removes a GPU for good deletes the file.
type cards struct {
	file string // "": kept in memory only

	mu     sync.Mutex
	models map[string]string // by UUID
}

// load reads the GPUs that an earlier hostd recorded.
func (c *cards) load(file string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.file = file
	known, err := statefile.Read[map[string]string](file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	c.models = *known
	return nil
}

func (c *cards) any() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.models) > 0
}

func (c *cards) has(uuid string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.models[uuid] != ""
}

// record adds the GPUs that are present. It skips MIG devices, which come and go as the
// supplier divides a GPU.
func (c *cards) record(devices []gpu.Device) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.file != "" && c.models != nil {
		if _, err := os.Lstat(c.file); errors.Is(err, fs.ErrNotExist) {
			c.models = nil
		}
	}
	next := maps.Clone(c.models)
	if next == nil {
		next = map[string]string{}
	}
	for _, d := range devices {
		if d.Parent == "" {
			next[d.UUID] = d.Model
		}
	}
	if maps.Equal(next, c.models) {
		return nil
	}
	if c.file != "" {
		if err := statefile.Write(c.file, next); err != nil {
			return err
		}
	}
	c.models = next
	return nil
}

// missing returns a message for each recorded GPU that isn't among devices.
func (c *cards) missing(devices []gpu.Device) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []string
	for _, uuid := range slices.Sorted(maps.Keys(c.models)) {
		if slices.ContainsFunc(devices, func(d gpu.Device) bool { return d.UUID == uuid }) {
			continue
		}
		text := fmt.Sprintf("GPU %s (%s) is gone: reboot; if it doesn't come back, see the card's power and slot", uuid, c.models[uuid])
		if c.file != "" {
			text += "; if you took it out: rm " + c.file
		}
		out = append(out, text)
	}
	return out
}
