package postgres

import (
	"context"
	"maps"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/settlement/nomad"
)

// SetLocation says where a new database's copies may run. The Nomad variable keeps it, so it
// outlives the job, and a restored database has it too.
func (d *Database) SetLocation(loc nomad.Location) { maps.Copy(d.Items, loc.Meta()) }

// addLocation writes the database's location into its job.
func (d *Database) addLocation(job *api.Job) {
	for _, key := range []string{nomad.NearMeta, nomad.WithinMeta, nomad.CountryMeta} {
		if d.Items[key] != "" {
			job.SetMeta(key, d.Items[key])
		}
	}
}

// Outline returns the database's job for an estimate.
func (d *Database) Outline(ctx context.Context) (string, error) {
	job, err := d.render(ctx)
	if err != nil {
		return "", err
	}
	return app.Outline(job), nil
}
