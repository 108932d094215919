package container

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/joulecloud/joule/driver/cdi"
	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/shim"
)

// cdiNames are the devices' names in CDI specs.
func cdiNames(devices []string) []string {
	var names []string
	for _, uuid := range devices {
		names = append(names, gpu.CDIName(uuid))
	}
	return names
}

// checkDevices reports devices that can't be injected.
func (r *Runner) checkDevices(devices []string) error {
	dirs, names := cdi.Dirs(r.cfg.CDIDirs), cdiNames(devices)
	err := dirs.Describe(names)
	if err == nil && len(names) > 0 && r.cfg.Isolation.UserNamespace != Off {
		err = dirs.Closed("", names...)
	}
	if err != nil {
		return fmt.Errorf("devices: %w", err)
	}
	return nil
}

// writeBundle writes the bundle of the task in dir, and returns its directory.
//
// NVIDIA's createContainer hooks read the bundle, and in a user namespace they run as the task's
// root. So a GPU task's bundle lies beside its root, in a directory that no other user may enter.
func writeBundle(dir string, t *oci.Task, hasGPUs bool) (string, error) {
	host := oci.Host{Root: "/"}
	if !hasGPUs || t.Root == nil || t.Root.FirstID == 0 {
		bundle := filepath.Join(dir, shim.BundleDir)
		return bundle, host.WriteBundle(bundle, t)
	}
	bundle := filepath.Join(filepath.Dir(t.Root.Dir), shim.BundleDir)
	if err := host.WriteBundle(bundle, t); err != nil {
		return "", err
	}
	id := int(t.Root.FirstID)
	return bundle, errors.Join(os.Chown(bundle, id, id), os.Chown(filepath.Join(bundle, "config.json"), id, id))
}

// defaultShmBytes is the size of a task's /dev/shm if its job names none. PyTorch's data loaders
// and NCCL need far more than the usual 64 MiB. What a task stores there counts as its memory.
func defaultShmBytes(req *hostapi.StartRequest) int64 {
	return max(req.MemoryMiB, req.MemoryMax, 64) << 20
}
