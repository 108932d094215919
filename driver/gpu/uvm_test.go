package gpu

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/tools/testneeds"
)

func TestMakeUVMNodes(t *testing.T) {
	testneeds.Root(t)
	root := t.TempDir()
	devices := []byte("Character devices:\n195 nvidia\n511 nvidia-uvm\n")
	if err := errors.Join(os.Mkdir(root+"/dev", 0o755), os.Mkdir(root+"/proc", 0o755), os.WriteFile(root+"/proc/devices", devices, 0o644)); err != nil {
		t.Fatal(err)
	}
	var st unix.Stat_t
	err := errors.Join(MakeUVMNodes(root), MakeUVMNodes(root), unix.Stat(root+"/dev/nvidia-uvm-tools", &st))
	if err != nil || st.Mode != unix.S_IFCHR|0o666 || st.Rdev != unix.Mkdev(511, 1) {
		t.Errorf("got mode %o, device %x, %v", st.Mode, st.Rdev, err)
	}
}
