package apps

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/internal/dotenv"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/secrets"
	"github.com/joulecloud/joule/settlement/textfile"
)

func readEnvFile(path string) (map[string]string, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil, frame.Invalid(err)
	}
	values, err := dotenv.Parse(string(text))
	if err != nil {
		return nil, frame.Invalidf("", "%s: %v", path, err)
	}
	return values, nil
}

func importSecrets(in *frame.Invocation) error {
	values, err := readEnvFile(in.Arg(0))
	if err != nil {
		return err
	}
	names := []string{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		switch value := values[name]; {
		case value == "":
			in.Hint("%s is left out, since a secret can't be empty", name)
		case secrets.CheckName(name) != nil || len(value) > secrets.ValueBytesMax || strings.ContainsRune(value, 0):
			return frame.Invalidf("", "%s: %.100s must have a name of up to 100 characters, and a value of up to %d KiB of text", in.Arg(0), name, secrets.ValueBytesMax>>10)
		default:
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return frame.Invalidf("", "%s: has no NAME=VALUE", in.Arg(0))
	}
	c, err := customer(in)
	if err != nil {
		return err
	}
	for i, name := range names {
		req := &joulev1.SetSecretRequest{Customer: c.Name, Name: name, Value: values[name], OnlySuppliers: app.List(in.CLI.String("only-suppliers"))}
		if _, err := frame.Call(in, frame.Client.SetSecret, req); err != nil {
			return fmt.Errorf("%s, after %d of %d secrets were stored: %w", name, i, len(names), err)
		}
	}
	return in.Value(map[string]any{"secrets": names}, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "stored. An app gets them with: --secret %s\n", strings.Join(names, " --secret "))
		return err
	})
}
