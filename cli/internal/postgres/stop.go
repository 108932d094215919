package postgres

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/dbstatus"
	"github.com/joulecloud/joule/settlement/refusal"
)

// Two items of the Nomad variable tell the members of a stop. With "closed", all of them refuse clients. "stopped"
// lists copies whose every commit is in the bucket, so a new member needn't wait for one of them.

// Stop closes the database to clients. If it has a bucket, Stop backs it up and ends its tasks. Otherwise the tasks
// have the only copies, and keep running.
func (d *Database) Stop(ctx context.Context) error {
	if !d.HasTasks() {
		return nil
	}
	if _, err := d.Primary(ctx); err != nil {
		return err
	}
	if err := d.awaitDeployment(ctx); err != nil {
		return err
	}
	wasOpen := d.Running()
	d.Items["closed"] = "true"
	if err := d.save(ctx); err != nil {
		return err
	}
	copies, err := d.seal(ctx)
	if err != nil && wasOpen {
		return errors.Join(fmt.Errorf("%s wasn't stopped: %w", d.Name, err), d.open(context.WithoutCancel(ctx)))
	}
	if err != nil || d.Bucket() == "" {
		return err
	}

	d.Items["stopped"] = strings.Join(copies, " ")
	if err := d.save(ctx); err != nil {
		return err
	}
	// Nomad keeps a job that is scaled to zero, and would forget a stopped one.
	scale := api.ScalingRequest{Count: new(int64(0)), Target: map[string]string{"Group": "db"}, Message: "joule db stop"}
	if err := d.Nomad.Write(ctx, fmt.Sprintf("/v1/job/%s/scale?joule_confirm=%[1]s", d.Name), scale, nil); err != nil {
		return err
	}
	d.job.TaskGroups[0].Count = new(0)
	return d.awaitEnd(ctx)
}

// awaitDeployment waits for the end of the job's deployment, during which Nomad refuses to scale it.
func (d *Database) awaitDeployment(ctx context.Context) error {
	for began := time.Now(); time.Since(began) < time.Minute; pause(ctx, pollEvery) {
		var last api.Deployment
		if _, err := d.Nomad.Read(ctx, "/v1/job/"+d.Name+"/deployment", &last); err != nil {
			return err
		}
		switch last.Status {
		case "", api.DeploymentStatusSuccessful, api.DeploymentStatusFailed, api.DeploymentStatusCancelled:
			return nil
		}
	}
	return fail(refusal.ExitUnavailable, "`joule db status "+d.Name+"` shows each copy", "%s wasn't stopped: Nomad is still replacing its copies", d.Name)
}

// seal ends the clients' sessions and backs the database up. It returns the names of the copies.
func (d *Database) seal(ctx context.Context) (copies []string, _ error) {
	const triesMax = 3
	for range triesMax {
		if err := d.awaitClosed(ctx, true); err != nil {
			return nil, err
		}
		before, err := d.Primary(ctx)
		if err != nil {
			return nil, err
		}
		sealErr := d.Run(ctx, "", "seal")
		after, err := d.Primary(ctx)
		if err != nil {
			return nil, errors.Join(sealErr, err)
		}
		if after.LeaseId != before.LeaseId { // the backup may be of a primary that had lost its slot
			d.Say("the primary has changed, so the new one is backed up")
			continue
		}
		_, all, err := d.Members()
		for _, m := range all {
			copies = append(copies, m.Copy)
		}
		return copies, errors.Join(sealErr, err)
	}
	return nil, fail(refusal.ExitUnavailable, "", "its primary keeps changing")
}

// awaitClosed waits until the primary, and every standby that can take over, refuses clients or accepts them.
func (d *Database) awaitClosed(ctx context.Context, closed bool) error {
	for began := time.Now(); time.Since(began) < time.Minute && ctx.Err() == nil; pause(ctx, pollEvery) {
		_, all, _ := d.Members() // after an error, the next round asks again
		done := all.Primary() != nil
		for _, m := range all {
			mayLead := m.Role == dbstatus.Primary || m.Role == dbstatus.Blocked || m.Role == dbstatus.Standby
			if mayLead && m.Closed != closed {
				done = false
			}
		}
		if done {
			return nil
		}
	}
	return fail(refusal.ExitUnavailable, "`joule db status "+d.Name+"` shows each copy", "the copies of %s haven't confirmed the change", d.Name)
}

// open lets clients into a database that has tasks.
func (d *Database) open(ctx context.Context) error {
	delete(d.Items, "closed")
	delete(d.Items, "stopped")
	if err := d.save(ctx); err != nil {
		return err
	}
	return d.awaitClosed(ctx, false)
}

// Start brings a stopped database back. Its job stays as it is, with any edits.
func (d *Database) Start(ctx context.Context) error {
	if d.Running() {
		return nil
	}
	if d.HasTasks() {
		return d.open(ctx)
	}
	if err := d.restartTasks(ctx); err != nil {
		return err
	}
	return d.open(ctx)
}

func (d *Database) restartTasks(ctx context.Context) error {
	if d.job == nil {
		return d.Apply(ctx)
	}
	copies, err := strconv.Atoi(d.Settings["count"])
	if err != nil {
		return fmt.Errorf("the job's %s: %w", copiesMeta, err)
	}
	d.job.Stop, d.job.TaskGroups[0].Count = new(false), &copies
	return d.submit(ctx, d.job)
}
