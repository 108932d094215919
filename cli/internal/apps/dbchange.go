package apps

import (
	"io"
	"maps"
	"strconv"
	"strings"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/postgres"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/internal/pgrules"
	"github.com/joulecloud/joule/settlement/textfile"
)

// databaseSizes are the flags that `joule db scale` can change, by the job file's variables.
func databaseSizes() map[string]numberFlag {
	return map[string]numberFlag{
		"cpu":    {name: "cpu", least: 100, most: sizeMax, usual: 1000},
		"memory": {name: "memory", least: 384, most: sizeMax, usual: 1024},
		"disk":   {name: "disk", least: 500, most: sizeMax, usual: 10000},
	}
}

// readDatabaseNumbers reads number flags into a database's settings. A setting without a value gets the flag's default.
func readDatabaseNumbers(in *frame.Invocation, d *postgres.Database, flags map[string]numberFlag) error {
	for setting, flag := range flags {
		if d.Settings[setting] != "" && !in.CLI.IsSet(flag.name) {
			continue
		}
		flag.into = new(flag.usual)
		if err := readNumber(in, flag); err != nil {
			return err
		}
		d.Settings[setting] = strconv.Itoa(*flag.into)
	}
	return nil
}

func scaleDatabase(in *frame.Invocation, d *postgres.Database) error {
	if !in.CLI.IsSet("cpu") && !in.CLI.IsSet("memory") && !in.CLI.IsSet("disk") {
		return frame.Invalidf("", "--cpu, --memory or --disk: missing")
	}
	if err := checkChange(in, d); err != nil {
		return err
	}
	before := maps.Clone(d.Settings)
	if err := readDatabaseNumbers(in, d, databaseSizes()); err != nil {
		return err
	}
	if err := d.Change(in.CLI.Context, before); err != nil {
		return err
	}
	return databaseDone(in, d, "runs with "+d.Settings["cpu"]+" MHz, "+d.Settings["memory"]+" MiB of memory and "+d.Settings["disk"]+" MiB of disk per copy")
}

func configureDatabase(in *frame.Invocation, d *postgres.Database) error {
	before, err := d.Config()
	if err != nil {
		return err
	}
	config := maps.Clone(before)
	var changed []string
	for _, assignment := range in.Args[1:] {
		name, value, err := parseParameter(assignment)
		if err != nil {
			return err
		}
		config[name] = value
		if value == "" {
			delete(config, name)
		}
		if value != before[name] {
			changed = append(changed, name)
		}
	}
	if len(changed) > 0 {
		if err := d.Configure(in.CLI.Context, config, changed); err != nil {
			return err
		}
	}
	if len(config) == 0 {
		in.Hint("%s has the default settings: `joule db config %[1]s work_mem=16MB` changes one", d.Name)
	}
	return in.Value(map[string]any{"database": d.Name, "settings": config}, func(w io.Writer) error {
		table := render.ReportTable([]string{"parameter", "value"})
		for _, name := range config.Names() {
			table.Row(name, config[name])
		}
		return table.Write(w)
	})
}

// parseParameter reads NAME=VALUE, also as postgresql.conf has it: with blanks, capitals and quotes.
func parseParameter(assignment string) (name, value string, _ error) {
	name, value, found := strings.Cut(assignment, "=")
	if !found {
		return "", "", frame.Invalidf("", "a setting must be PARAMETER=VALUE, or PARAMETER= for its default (got %q)", frame.Short(assignment))
	}
	name, value = strings.ToLower(textfile.Trim(name)), textfile.Trim(value)
	if len(value) > 1 && value[0] == '\'' && value[len(value)-1] == '\'' {
		value = strings.ReplaceAll(value[1:len(value)-1], "''", "'")
	}
	if err := pgrules.CheckSetting(name, value); err != nil {
		return "", "", frame.Invalidf("", "%v", err)
	}
	return name, value, nil
}
