package frame

import (
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/settlement/csvtext"
)

// OptionalFlag is a flag whose value may be left out: --csv or --csv=excel.
type OptionalFlag struct{ *cli.GenericFlag }

func (OptionalFlag) TakesValue() bool { return false }

func (f OptionalFlag) String() string { return "--" + f.Name + "\t" + f.Usage }

// optionalValue is "true" if the value was left out.
type optionalValue string

func (v *optionalValue) Set(text string) error { *v = optionalValue(text); return nil }

func (v *optionalValue) String() string { return string(*v) }

func (*optionalValue) IsBoolFlag() bool { return true }

// CSVFlag is --csv.
func CSVFlag() cli.Flag {
	return OptionalFlag{&cli.GenericFlag{Name: "csv", Value: new(optionalValue),
		Usage: "print CSV; --csv=excel for Excel, --csv=excel-de for Excel with semicolons and decimal commas"}}
}

// IsExcelDialect reports whether the word after --csv is its value. A customer called "excel" goes before the flag.
func IsExcelDialect(word string) bool {
	d, err := csvtext.ParseDialect("--csv", word)
	return err == nil && d != csvtext.Plain
}

// dialect reads --csv.
func (in *Invocation) dialect() (csvtext.Dialect, error) {
	switch name := in.CLI.String("csv"); {
	case !in.CLI.IsSet("csv"), name == "true":
		return csvtext.Plain, nil
	default:
		return csvtext.ParseDialect("--csv", name)
	}
}

// WithCSV checks --csv before a command calls the server.
func WithCSV(run func(*Invocation) error) func(*Invocation) error {
	return func(in *Invocation) error {
		if _, err := in.dialect(); err != nil {
			return Invalid(err)
		}
		return run(in)
	}
}

// ResultOrCSV is Result for a command with --csv, which overrides --output.
func (in *Invocation) ResultOrCSV(asJSON any, rows [][]csvtext.Cell, text func(io.Writer) error) error {
	return in.Print(func(w io.Writer) error {
		switch {
		case in.CLI.IsSet("csv"):
			dialect, _ := in.dialect() // withCSV has checked it
			return csvtext.Write(w, dialect, rows)
		case in.JSON:
			return output.JSON(w, asJSON)
		}
		return text(w)
	})
}
