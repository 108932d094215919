package nomadguard

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"
)

// repairState stores what a client knew but hadn't stored when it ended, so that the next one harms no task (rule N3).
func repairState(d dirs, netnsDir string) error {
	state, err := openState(d.state)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the client's first start
	}
	if err != nil {
		return err
	}
	defer state.close()
	allocs, err := state.allocations()
	if err != nil {
		return err
	}
	var faults []error // one allocation's must not undo the others' repairs
	err = state.db.Update(func(tx *bbolt.Tx) error {
		for _, a := range allocs {
			b := tx.Bucket(allocationsBucket).Bucket([]byte(a.ID))
			if err := repairAllocation(b, &a, filepath.Join(netnsDir, a.ID), d.cniPath); err != nil {
				faults = append(faults, fmt.Errorf("allocation %s: %w", a.ID, err))
			}
		}
		return nil
	})
	return errors.Join(append(faults, err)...)
}

func repairAllocation(b *bbolt.Bucket, a *allocation, netnsPath, cniPath string) error {
	_, err := os.Lstat(netnsPath)
	hasNetwork := err == nil
	var faults []error
	for _, t := range a.tasks() {
		faults = append(faults, finishIfExited(b.Bucket(taskBucket(t.Name)), &t, a.Job.Type))
	}
	if a.live && (hasNetwork || a.awaitsPoststop) {
		faults = append(faults, repeatStop(b, a))
	}
	if !hasNetwork {
		return errors.Join(faults...)
	}
	repaired, err := readAllocation(b) // its last task may have been marked as dead
	if err == nil {
		err = repairNetwork(b, &repaired, netnsPath, cniPath)
	}
	return errors.Join(append(faults, err)...)
}
