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

// readSecretsFile returns the secrets in a .env file by their names, which are the prefix and the variable.
func readSecretsFile(in *frame.Invocation, path, prefix string) (map[string]string, error) {
	if prefix != "" && secrets.CheckName(prefix) != nil {
		return nil, frame.Invalidf("", "--prefix: must be letters, digits, _ and -, such as staging_ (got %q)", frame.Short(prefix))
	}
	values, err := readEnvFile(path)
	if err != nil {
		return nil, err
	}
	byName := map[string]string{}
	for _, variable := range slices.Sorted(maps.Keys(values)) {
		name, value := prefix+variable, values[variable]
		switch {
		case value == "":
			in.Hint("%s is left out, since a secret can't be empty", variable)
		case secrets.CheckName(name) != nil || len(value) > secrets.ValueBytesMax || strings.ContainsRune(value, 0):
			return nil, frame.Invalidf("", "%s: %.100s must have a name of up to 100 characters, and a value of up to %d KiB of text", path, name, secrets.ValueBytesMax>>10)
		default:
			byName[name] = value
		}
	}
	if len(byName) == 0 {
		return nil, frame.Invalidf("", "%s: has no NAME=VALUE", path)
	}
	return byName, nil
}

// checkReplacements refuses to replace secrets that a job uses, since their values can't be read back.
func checkReplacements(in *frame.Invocation, customer string, values map[string]string) error {
	const hint = "--prefix staging_ stores them under other names, and --yes replaces them"
	stored, err := frame.Call(in, frame.Client.ListSecrets, &joulev1.ListSecretsRequest{Customer: customer})
	if err != nil {
		return err
	}
	var replaced, warnings []string
	for _, secret := range stored.Secrets {
		if values[secret.Name] == "" {
			continue
		}
		replaced = append(replaced, secret.Name)
		if secret.BucketKey {
			warnings = append(warnings, bucketKeyWarning(secret.Name))
		}
	}
	if err := in.ConfirmWarnings(warnings...); err != nil {
		return err
	}
	if len(replaced) == 0 {
		return nil
	}
	var users []string
	err = withNomad(in, func(_ string, nomad *app.Client) (err error) {
		users, err = nomad.UsersOfSecrets(in.CLI.Context, replaced)
		return err
	})
	names := strings.Join(replaced, ", ")
	if err != nil {
		return frame.Failf(frame.ExitConflict, hint, "nothing was stored: the file would replace %s, and it is unknown which jobs would change: %v", names, err)
	}
	if len(users) > 0 {
		return frame.Failf(frame.ExitConflict, hint, "nothing was stored: the file would replace %s, which would change %s", names, strings.Join(users, ", "))
	}
	in.Hint("this replaces %s, which no running job uses", names)
	return nil
}

func importSecrets(in *frame.Invocation) error {
	prefix := in.CLI.String("prefix")
	values, err := readSecretsFile(in, in.Arg(0), prefix)
	if err != nil {
		return err
	}
	c, err := in.Customer()
	if err != nil {
		return err
	}
	if !in.CLI.Bool("yes") {
		if err := checkReplacements(in, c.Name, values); err != nil {
			return err
		}
	}
	names := slices.Sorted(maps.Keys(values))
	var uses []string
	for i, name := range names {
		req := &joulev1.SetSecretRequest{Customer: c.Name, Name: name, Value: values[name], OnlySuppliers: app.List(in.CLI.String("only-suppliers"))}
		if _, err := frame.Call(in, frame.Client.SetSecret, req); err != nil {
			return fmt.Errorf("%s, after %d of %d secrets were stored: %w", name, i, len(names), err)
		}
		use := name
		if prefix != "" {
			use = strings.TrimPrefix(name, prefix) + "=" + name
		}
		uses = append(uses, use)
	}
	return in.Value(map[string]any{"secrets": names}, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "stored. An app gets them with: --secret %s\n", strings.Join(uses, " --secret "))
		return err
	})
}
