package pooltorture

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/demo/database"
	"github.com/joulecloud/joule/tools/pooltorture/check"
)

// startDatabase runs PostgreSQL and writes to it, if the options say so. finish adds to the
// record what came of that, and stops the job.
func (r *run) startDatabase(ctx context.Context, dir string) (finish func() error, _ error) {
	if !r.Database {
		return func() error { return nil }, nil
	}
	if _, err := database.Program("postgres"); err != nil {
		return nil, err
	}
	db, err := database.Submit(ctx, r.cluster, r.Programs.Nomad, dir)
	if err != nil {
		return nil, err
	}
	if _, err := db.AwaitWhole(ctx); err != nil {
		return nil, err
	}
	watch, err := db.Watch(ctx)
	return func() error {
		_, notWhole := db.AwaitWhole(ctx)
		database.KeepLogs(dir, filepath.Join(r.Out, "logs"))
		ctx, cancel := context.WithTimeout(ctx, closeMax)
		defer cancel()
		history, err := watch.Finish(ctx)
		if err == nil {
			err = writeJSON(filepath.Join(r.Out, RecordDir, check.DatabaseFile), history)
		}
		_, _, stopErr := r.cluster.NomadAPI.Jobs().Deregister(database.Job, false, &api.WriteOptions{Namespace: customer})
		return errors.Join(notWhole, err, stopErr)
	}, err
}
