package gpu

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// MakeUVMNodes creates /dev/nvidia-uvm and /dev/nvidia-uvm-tools below root, which is "" for this
// machine. NVIDIA's libraries create them on first use, which they can't do in a task. It does
// nothing unless the module nvidia-uvm is loaded.
func MakeUVMNodes(root string) error {
	major, loaded := uvmMajor(root)
	if !loaded {
		return nil
	}
	for minor, name := range []string{"nvidia-uvm", "nvidia-uvm-tools"} {
		path := filepath.Join(root+"/dev", name)
		err := unix.Mknod(path, unix.S_IFCHR|0o666, int(unix.Mkdev(major, uint32(minor))))
		if errors.Is(err, os.ErrExist) {
			continue
		}
		if err == nil {
			err = os.Chmod(path, 0o666) // whatever the umask
		}
		if err != nil {
			return fmt.Errorf("create %s: %w", path, err)
		}
	}
	return nil
}

// uvmMajor returns the device number that the kernel has given the module.
func uvmMajor(root string) (major uint32, loaded bool) {
	devices, _ := os.ReadFile(root + "/proc/devices")
	for line := range strings.Lines(string(devices)) {
		if f := strings.Fields(line); len(f) == 2 && f[1] == "nvidia-uvm" {
			n, err := strconv.ParseUint(f[0], 10, 32)
			return uint32(n), err == nil
		}
	}
	return 0, false
}
