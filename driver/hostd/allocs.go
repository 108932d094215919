package hostd

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/driver/machine"
)

// Nomad may give up a task that runs on: its allocation was replaced and removed
// while we were away, or Nomad's answer to that was lost. Nobody else would ever
// end it, and its customer would pay for two. The sign of it is that the
// allocation's directory is gone: Nomad removes it last, and from no allocation
// that it still wants.
const (
	allocEvery = time.Minute
	allocLooks = 10 // in a row that don't find it, after the first
	forgetWait = 5 * time.Minute
)

// watchAllocs removes the tasks that Nomad has given up, and networks that it has left,
// until hostd ends.
func (d *daemon) watchAllocs() {
	for machine.Sleep(d.ctx, d.around.allocEvery) {
		for _, t := range d.list() {
			if !allocGone(t.record().Request.AllocDir) {
				t.allocGone = 0
				continue
			}
			if t.allocGone++; t.allocGone <= allocLooks {
				continue
			}
			t.allocGone = 0 // tried again as much later, should it fail
			d.wg.Go(t.removeGivenUp)
		}
		if removed, err := d.networks.remove(); len(removed) > 0 || err != nil {
			d.log.Info("removed network namespaces that Nomad had left", "paths", removed, "error", err)
		}
	}
}

func (t *task) removeGivenUp() {
	t.log.Warn("Nomad has removed the allocation's directory, so it has given the task up: the task is killed, billed to its end and forgotten",
		"lease", t.lease(), "alloc_dir", t.record().Request.AllocDir)
	ctx, cancel := context.WithTimeout(t.d.ctx, forgetWait)
	defer cancel()
	if err := t.d.destroy(ctx, t.nomadID(), true); err != nil && t.d.ctx.Err() == nil {
		t.log.Error("task that Nomad has given up can't be removed, will try again", "error", err)
	}
}

// allocGone says whether Nomad has removed the allocation that shares dir among
// its tasks. Where the directory of all allocations isn't there either, it was
// moved or unmounted.
func allocGone(dir string) bool {
	missing := func(path string) bool {
		_, err := os.Lstat(path)
		return errors.Is(err, fs.ErrNotExist)
	}
	alloc := filepath.Dir(dir)
	return missing(alloc) && !missing(filepath.Dir(alloc))
}
