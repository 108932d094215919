package vm

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

const (
	pageSize    = 4096
	sectorSize  = 512
	diskSectors = 512 << 20 / sectorSize
	diskName    = "faulty"
)

// faultyDisk is an ext4 file system on a device-mapper device, whose sectors can be made to fail.
type faultyDisk struct {
	t    *testing.T
	dir  string // where it is mounted
	loop string // the device that holds its data
}

func newFaultyDisk(t *testing.T) *faultyDisk {
	image := filepath.Join(t.TempDir(), "disk")
	command(t, "truncate", "--size", strconv.Itoa(diskSectors*sectorSize), image)
	d := &faultyDisk{t: t, dir: t.TempDir(), loop: strings.TrimSpace(command(t, "losetup", "--find", "--show", image))}
	command(t, "mkfs.ext4", "-q", "-b", strconv.Itoa(pageSize), d.loop)
	command(t, "dmsetup", "create", diskName, "--table", d.working(0, diskSectors))
	t.Cleanup(func() {
		script := fmt.Sprintf("umount %s; dmsetup remove --retry %s && losetup --detach %s", d.dir, diskName, d.loop)
		if out, err := exec.Command("sh", "-c", script).CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	})
	d.mount()
	return d
}

func (d *faultyDisk) mount() { command(d.t, "mount", "/dev/mapper/"+diskName, d.dir) }

// working and failing are lines of a device-mapper table.
func (d *faultyDisk) working(from, to int) string {
	return fmt.Sprintf("%d %d linear %s %d", from, to-from, d.loop, from)
}

func failing(from, to int) string { return fmt.Sprintf("%d %d error", from, to-from) }

// load changes the table, without letting the file system write anything first.
func (d *faultyDisk) load(lines ...string) {
	table := filepath.Join(d.t.TempDir(), "table")
	testkit.WriteFile(d.t, table, strings.Join(lines, "\n")+"\n")
	command(d.t, "dmsetup", "load", diskName, table)
	command(d.t, "dmsetup", "resume", "--nolockfs", diskName)
}

var extentLine = regexp.MustCompile(`(?m)^ *\d+: +(\d+)\.\. *(\d+): +(\d+)\.\.`)

// failPage makes one page of a file fail, until repair.
func (d *faultyDisk) failPage(path string, page int) {
	extents := command(d.t, "filefrag", "-e", "-b"+strconv.Itoa(pageSize), path)
	for _, m := range extentLine.FindAllStringSubmatch(extents, -1) {
		first, last, block := testkit.Must(strconv.Atoi(m[1])), testkit.Must(strconv.Atoi(m[2])), testkit.Must(strconv.Atoi(m[3]))
		if first <= page && page <= last {
			from := (block + page - first) * pageSize / sectorSize
			to := from + pageSize/sectorSize
			d.load(d.working(0, from), failing(from, to), d.working(to, diskSectors))
			return
		}
	}
	d.t.Fatalf("%s has no page %d:\n%s", path, page, extents)
}

func (d *faultyDisk) repair() { d.load(d.working(0, diskSectors)) }

// cutPower lets no further write reach the disk, calls stop, and mounts what the disk holds.
func (d *faultyDisk) cutPower(stop func()) {
	d.load(failing(0, diskSectors))
	stop()
	command(d.t, "umount", d.dir)
	d.repair()
	d.mount()
}
