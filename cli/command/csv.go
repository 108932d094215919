package command

import (
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/settlement/csvtext"
)

// optionalFlag is a flag whose value may be left out: --csv or --csv=excel.
type optionalFlag struct{ *cli.GenericFlag }

func (optionalFlag) TakesValue() bool { return false }

func (f optionalFlag) String() string { return "--" + f.Name + "\t" + f.Usage }

// optionalValue is "true" if the value was left out.
type optionalValue string

func (v *optionalValue) Set(text string) error { *v = optionalValue(text); return nil }

func (v *optionalValue) String() string { return string(*v) }

func (*optionalValue) IsBoolFlag() bool { return true }

func csvFlag() cli.Flag {
	return optionalFlag{&cli.GenericFlag{Name: "csv", Value: new(optionalValue),
		Usage: "print CSV; --csv=excel for Excel, --csv=excel-de where it wants semicolons and decimal commas"}}
}

// isExcelDialect reports whether the word after --csv is its value. A customer called "excel" goes before the flag.
func isExcelDialect(word string) bool {
	d, err := csvtext.ParseDialect("--csv", word)
	return err == nil && d != csvtext.Plain
}

// dialect reads --csv.
func (in *invocation) dialect() (csvtext.Dialect, error) {
	switch name := in.c.String("csv"); {
	case !in.c.IsSet("csv"), name == "true":
		return csvtext.Plain, nil
	default:
		return csvtext.ParseDialect("--csv", name)
	}
}

// withCSV checks --csv before a command calls the server.
func withCSV(run func(*invocation) error) func(*invocation) error {
	return func(in *invocation) error {
		if _, err := in.dialect(); err != nil {
			return Invalid(err)
		}
		return run(in)
	}
}

// resultOrCSV is result for a command with --csv, which overrides --output.
func (in *invocation) resultOrCSV(asJSON any, rows [][]csvtext.Cell, text func(io.Writer) error) error {
	return in.print(func(w io.Writer) error {
		switch {
		case in.c.IsSet("csv"):
			dialect, _ := in.dialect() // withCSV has checked it
			return csvtext.Write(w, dialect, rows)
		case in.json:
			return output.JSON(w, asJSON)
		}
		return text(w)
	})
}
