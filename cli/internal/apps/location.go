package apps

import (
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/postgres"
	"github.com/joulecloud/joule/settlement/nomad"
)

// readLocation returns a location as the given flags change it. An empty value takes a setting away.
func readLocation(in *frame.Invocation, old nomad.Location) (nomad.Location, error) {
	near, within, countries := old.Near, old.Within(), old.Countries
	given(in, "near", &near)
	if near == "" {
		within = ""
	}
	given(in, "within", &within)
	given(in, "country", &countries)
	loc, err := nomad.ParseLocation(near, within, countries)
	if err != nil {
		return loc, frame.Invalidf("", "--%v", err)
	}
	return loc, nil
}

// locateApp reads the flags of the app's location. An app that gets a new database with --db takes
// that database's gateway and countries, unless flags say otherwise.
func locateApp(in *frame.Invocation, d *app.Deployment, s *app.Spec) (err error) {
	name := ""
	given(in, "db", &name)
	isNew := app.CheckName(name) == nil && !slices.Contains(s.Reach, postgres.PrivateName(name))
	if isNew {
		var job api.Job
		if _, err := d.Nomad.Read(in.CLI.Context, "/v1/job/"+name, &job); err != nil {
			return err
		}
		ofDatabase, _ := nomad.LocationOf(job.Meta) // the servers have checked it
		if ofDatabase.Near != "" {
			s.Location.Near, s.Location.WithinMs = ofDatabase.Near, ofDatabase.WithinMs
		}
		if s.Location.Countries == "" {
			s.Location.Countries = ofDatabase.Countries
		}
	}
	s.Location, err = readLocation(in, s.Location)
	return err
}
