package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/joulecloud/joule/driver/oci"
)

// A pool member reads its slot's epoch from slotTarget, or 0 while it stands by. A standby
// runs until it is ready, and has no other way to know that it mustn't work yet. A task can
// also attach the epoch to its writes as a fencing token, so that other systems refuse a
// holder that has lost its slot.
const (
	slotName   = "slot" // in the task's directory
	slotTarget = "/run/joule/slot"
)

// slotFile makes the file, and returns its mount.
func slotFile(dir string) (oci.Mount, error) {
	path := filepath.Join(dir, slotName)
	if err := writeWorldReadable(path, slotText(0)); err != nil {
		return oci.Mount{}, fmt.Errorf("tell the task its slot: %w", err)
	}
	return oci.Mount{Source: path, Target: slotTarget, ReadOnly: true}, nil
}

// WriteSlotFile writes epoch to the slot file of the task in dir. It does nothing for a
// task that an older version started without the file.
func WriteSlotFile(dir string, epoch uint32) error { return overwrite(dir, slotName, slotText(epoch)) }

// overwrite writes a file that is mounted into the task, if the task has it.
func overwrite(dir, name, text string) error {
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		// In place: another file wouldn't be the one that is mounted.
		_, err = f.WriteAt([]byte(text), 0)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return fmt.Errorf("tell the task its %s: %w", name, err)
	}
	return nil
}

// slotText formats an epoch at a fixed width, so that no part of the old value remains.
func slotText(epoch uint32) string { return fmt.Sprintf("%-10d\n", epoch) }
