package postgres

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/dbstatus"
	"github.com/joulecloud/joule/internal/pgrules"
	"github.com/joulecloud/joule/settlement/refusal"
)

// CheckEdits refuses a job that the settings don't account for, unless that may be overwritten.
func (d *Database) CheckEdits(ctx context.Context) error {
	if d.job == nil || d.Confirmed {
		return nil
	}
	job, err := d.render(ctx)
	if err != nil {
		return err
	}
	if d.runsScripts() {
		d.undoSupervisor(job)
	}
	edits, err := d.Nomad.Differences(ctx, job)
	ours := []string{"Count", "Stop", "Meta[joule_guard]", "Meta[joule_keep_data]"}
	edits = slices.DeleteFunc(edits, func(name string) bool { return slices.Contains(ours, name) })
	if len(edits) == 0 {
		return err
	}
	return fail(refusal.ExitConflict, "add --yes to overwrite those edits",
		"nothing was changed, since the job of %s was edited by hand, or is from another version of Joule: %s", d.Name, strings.Join(slices.Compact(edits), ", "))
}

// Change is Apply for a running database whose settings have changed. The former job returns if a member fails.
func (d *Database) Change(ctx context.Context, before map[string]string) error {
	if err := d.adoptSettings(ctx); err != nil {
		return err
	}
	if d.runsScripts() || diskMiB(d.Settings) < diskMiB(before) {
		if err := d.checkDataFits(ctx); err != nil {
			return err
		}
	}
	_, all, err := d.Members()
	if err != nil {
		return err
	}
	if primary := all.Primary(); primary != nil { // more disk must be possible while the bucket is unreachable
		d.withoutBackups = primary.Fault == dbstatus.FaultArchive || primary.Fault == dbstatus.FaultBackup
		if err := d.checkNewPrimary(ctx); err != nil {
			return err
		}
	}
	d.newImage = d.Settings["image"] != before["image"]

	former := d.job
	err = d.Apply(ctx)
	if _, failed := errors.AsType[startFailure](err); !failed {
		return err
	}
	d.Say("a copy failed, so the change is undone")
	d.Settings, d.newImage = before, false
	return errors.Join(err, d.submit(ctx, former))
}

func diskMiB(settings map[string]string) int64 {
	size, _ := strconv.ParseInt(settings["disk"], 10, 64) // it comes from the job, or from a checked flag
	return size
}

// checkDataFits refuses a disk on which the database would refuse writes.
func (d *Database) checkDataFits(ctx context.Context) error {
	if d.job.Meta[copiesMeta] == "" {
		return nil
	}
	sizes, err := d.query(ctx, "select sum(pg_database_size(oid)) from pg_database")
	if err != nil {
		return err
	}
	data, err := strconv.ParseInt(strings.Join(sizes, ""), 10, 64)
	if err != nil {
		return fmt.Errorf("the size of %s: %w", d.Name, err)
	}
	disk := pgrules.Disk{Size: diskMiB(d.Settings) * pgrules.MiB, HostLimit: math.MaxInt64}
	most := disk.DataMax(pgrules.Usage{Free: math.MaxInt64})
	if data < most-most/20 {
		return nil
	}
	return fail(refusal.ExitConflict, fmt.Sprintf("`joule db scale %s --disk %d` gives it enough", d.Name, 2*data/pgrules.MiB),
		"nothing was changed: %s has %d MiB of data, which leaves too little room: a disk of %d MiB refuses writes above %d MiB", d.Name, data/pgrules.MiB, diskMiB(d.Settings), most/pgrules.MiB)
}

// runsScripts reports whether the database has the job of release 0.4, with shell scripts for a supervisor.
func (d *Database) runsScripts() bool {
	return d.job != nil && memberTask(d.job).Config["command"] != supervisor
}

// undoSupervisor takes back what the job file has changed since release 0.4, so that only edits differ.
func (d *Database) undoSupervisor(job *api.Job) {
	group, task, released := job.TaskGroups[0], memberTask(job), memberTask(d.job)
	group.Constraints = slices.DeleteFunc(group.Constraints, func(c *api.Constraint) bool {
		return c.LTarget == "${attr.driver.joule.postgres}" || c.LTarget == "${attr.driver.joule.disk_max_mib}"
	})
	task.LogConfig = released.LogConfig
	for _, key := range []string{"command", "args", "pool"} {
		task.Config[key] = released.Config[key]
	}
	replaced := func(t *api.Template) bool {
		return slices.Contains([]string{"secrets/config", "local/postgresql.conf", "local/promoted.sh", "local/member.sh", "local/pgbackrest.sh"}, *t.DestPath)
	}
	task.Templates = slices.DeleteFunc(task.Templates, replaced)
	for _, template := range released.Templates {
		if replaced(template) {
			task.Templates = append(task.Templates, template)
		}
	}
}
