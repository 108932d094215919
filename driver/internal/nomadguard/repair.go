package nomadguard

import (
	"errors"
	"fmt"
	"io/fs"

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
			if !a.live {
				continue
			}
			if err := repairAllocation(tx.Bucket(allocationsBucket).Bucket([]byte(a.ID)), &a, netnsDir); err != nil {
				faults = append(faults, fmt.Errorf("allocation %s: %w", a.ID, err))
			}
		}
		return nil
	})
	return errors.Join(append(faults, err)...)
}

func repairAllocation(b *bbolt.Bucket, a *allocation, netnsDir string) error {
	err := repairNetwork(b, a, netnsDir)
	for _, t := range a.tasks() {
		err = errors.Join(err, finishIfExited(b.Bucket(taskBucket(t.Name)), &t, a.Job.Type))
	}
	return errors.Join(err, repeatStop(b, a))
}
