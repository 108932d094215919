package hostd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/atomicfile"
)

// Nomad's sticky disk doesn't outlive `nomad job stop`, although the old allocation stays on the host until Nomad
// collects it. If a job's metadata has joule_keep_data = "true", hostd remembers the last allocation of each group,
// and moves its alloc/data into the next one.
const (
	keepDataVariable = "NOMAD_META_joule_keep_data" // as a key of the task's config, older hosts would refuse it
	predecessorWait  = 40 * time.Second             // for the former allocation's tasks to exit
)

// inheritData gives the task's allocation the data of the group's former one on this host.
func (t *task) inheritData(ctx context.Context) error {
	req := t.record().Request
	if req.Env[keepDataVariable] != "true" || req.JobNamespace == "" || req.AllocDir == "" {
		return nil
	}
	// A job can set its own variables, but not its namespace.
	group := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", req.JobNamespace, req.Env["NOMAD_JOB_ID"], req.Env["NOMAD_GROUP_NAME"]))
	dir := filepath.Join(t.d.cfg.DataDir, "kept")
	note := filepath.Join(dir, fmt.Sprintf("%x", group))
	former, err := os.ReadFile(note)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if string(former) == req.AllocDir {
		return nil
	}
	if len(former) > 0 {
		// The former tasks must have exited first. They keep their open files after the move, so two tasks would write the
		// same data.
		if err := t.d.awaitExits(ctx, string(former)); err != nil {
			return err
		}
		// This fails, and changes nothing, if the old data is gone or is no directory, or if there is new data.
		err := unix.Rename(filepath.Join(string(former), "data"), filepath.Join(req.AllocDir, "data"))
		t.log.Info("the group had an allocation here before", "alloc_dir", string(former), "data_moved", err == nil, "error", err)
	}
	forgetCollected(dir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	// The note changes last. After a crash in the other order, the next try would no longer know where the old data is.
	return atomicfile.Write(note, []byte(req.AllocDir), 0o600)
}

// awaitExits waits until no task of an allocation runs.
func (d *daemon) awaitExits(ctx context.Context, allocDir string) error {
	ctx, cancel := context.WithTimeout(ctx, predecessorWait)
	defer cancel()
	for _, t := range d.list() {
		if t.record().Request.AllocDir != allocDir {
			continue
		}
		select {
		case <-t.exited:
		case <-ctx.Done():
			return errors.New("it still runs on this host")
		}
	}
	return nil
}

// forgetCollected removes the notes of allocations that Nomad has deleted.
func forgetCollected(dir string) {
	notes, _ := filepath.Glob(filepath.Join(dir, "[0-9a-f]*[0-9a-f]")) // the pattern is valid
	for _, note := range notes {
		allocDir, err := os.ReadFile(note)
		if err == nil && filepath.IsAbs(string(allocDir)) && allocGone(string(allocDir)) {
			_ = os.Remove(note) // the next start tries again
		}
	}
}
