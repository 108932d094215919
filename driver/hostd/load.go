package hostd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// load takes up every task of an earlier hostd.
func (d *daemon) load() error {
	if err := os.MkdirAll(d.tasksDir(), 0o700); err != nil {
		return fmt.Errorf("make tasks directory: %w", err)
	}
	entries, err := os.ReadDir(d.tasksDir())
	if err != nil {
		return fmt.Errorf("list tasks: %w", err)
	}
	for _, e := range entries { // before any of them is touched
		if err := checkVersion(filepath.Join(d.tasksDir(), e.Name(), taskFile)); err != nil {
			return err
		}
	}
	for _, e := range entries {
		dir := filepath.Join(d.tasksDir(), e.Name())
		rec, err := readRecord(dir)
		switch {
		case errors.Is(err, os.ErrNotExist):
			// Made, and no more: hostd was killed before the intent was on disk.
			if err := os.RemoveAll(dir); err != nil {
				return fmt.Errorf("remove empty task directory: %w", err)
			}
			continue
		case err != nil:
			if err := d.setAside(dir, err); err != nil {
				return err
			}
			continue
		}
		// The earlier hostd may have died between replacing the record and syncing its name (rule P1).
		if err := d.around.syncDir(dir); err != nil {
			d.log.Error("the task's record may not outlive a power failure", "task", rec.Request.ID, "error", err)
		}
		if err := d.resume(rec); err != nil {
			return fmt.Errorf("take up task %q: %w", rec.Request.ID, err)
		}
	}
	return nil
}

// setAside moves a task that can't be understood out of the way, shim and all:
// its exit and stamps stay on disk for a person to look at. The lease is closed if
// the file still says which it is, once the records that there are have been sent.
func (d *daemon) setAside(dir string, cause error) error {
	to := filepath.Join(d.cfg.DataDir, damagedDir)
	if err := os.MkdirAll(to, 0o700); err != nil {
		return fmt.Errorf("set aside damaged task: %w", err)
	}
	aside := filepath.Join(to, filepath.Base(dir))
	for i := 2; ; i++ {
		if _, err := os.Lstat(aside); errors.Is(err, os.ErrNotExist) {
			break
		}
		aside = filepath.Join(to, fmt.Sprintf("%s-%d", filepath.Base(dir), i))
	}
	p, err := d.runner.Attach(dir, nil)
	if err == nil {
		err = p.Kill() // nobody could be billed for it
	}
	lease := leaseIn(filepath.Join(dir, taskFile))
	if lease != 0 {
		d.todos.add(todo{TaskID: filepath.Base(dir), Lease: lease, NotBeforeMs: d.around.now().Add(orphanWait).UnixMilli()})
	}
	d.log.Error("task can't be taken up: killed and set aside, keep it for inspection",
		"dir", dir, "lease", lease, "set_aside", aside, "error", cause, "kill_error", err)
	if err := os.Rename(dir, aside); err != nil {
		return fmt.Errorf("set aside damaged task: %w", err)
	}
	return nil
}
