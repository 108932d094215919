package command

import (
	"cmp"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/secrets"
	"github.com/joulecloud/joule/settlement/textfile"
)

const hintSetSecret = "`joule secret set NAME` asks for a value; `joule secret list` has the names"

func (b *builder) secret() *cli.Command {
	return group("secret", "passwords and keys for tasks, kept out of their jobs",
		b.command(leaf{name: "set", usage: "store a secret from standard input, or ask for it", args: []string{"NAME"}, run: setSecret,
			description: "The owner of a host can read the secrets of the tasks that run there. Example: joule secret set API_KEY --only-suppliers west-dc < key.txt",
			flags:       []cli.Flag{textFlag("only-suppliers", `give it only to the hosts of the suppliers with these `+"`NAMES`"+`; "" lifts that`), customerFlag()}}),
		b.command(leaf{name: "list", usage: "list secrets, without their values", flags: []cli.Flag{customerFlag()}, run: listSecrets}),
		b.command(leaf{name: "remove", usage: "delete a secret; tasks that need it can't start any more", args: []string{"NAME"},
			flags: []cli.Flag{yesFlag("really delete it"), customerFlag()}, run: removeSecret}))
}

// secretValue reads text as people save it, without its last line break. It is never an argument,
// which a shell's history would keep.
func (in *invocation) secretValue() (string, error) {
	if in.deps.AskSecret != nil {
		return in.deps.AskSecret(in.c.Context, "value of "+in.arg(0)+": ")
	}
	const most = 4 * secrets.ValueBytesMax // in UTF-16 it is larger
	b, err := io.ReadAll(io.LimitReader(in.deps.In, most))
	if err == nil && len(b) < most {
		b, err = textfile.Decode(b)
	}
	value := strings.TrimSuffix(string(b), "\n")
	if err != nil {
		return "", invalid("encode other data, as with base64", "the value must be text in UTF-8 or UTF-16")
	} else if len(value) > secrets.ValueBytesMax {
		return "", invalid("", "the value may have %d KiB", secrets.ValueBytesMax>>10)
	}
	return value, nil
}

func setSecret(in *invocation) error {
	if err := secrets.CheckName(in.arg(0)); err != nil {
		return invalid("the value comes from standard input", "NAME: %v", err)
	}
	c, err := in.customer()
	if err != nil {
		return err
	}
	req := &joulev1.SetSecretRequest{Customer: c.Name, Name: in.arg(0), OnlySuppliers: app.List(in.c.String("only-suppliers"))}
	req.AnySupplier = in.c.IsSet("only-suppliers") && len(req.OnlySuppliers) == 0
	if req.Value, err = in.secretValue(); err != nil {
		return err
	}
	s, err := call(in, Client.SetSecret, req)
	if err != nil {
		return err
	}
	in.hint("running tasks keep what they have, until `joule deploy --name APP --secret %s`", s.Name)
	return in.done(s, 0, "%s is stored. Whoever owns a host can read the secrets of the tasks on it: %s", s.Name,
		cmp.Or(strings.Join(s.OnlySuppliers, ", "), "any supplier, unless --only-suppliers names some"))
}

func listSecrets(in *invocation) error {
	c, err := in.customer()
	if err != nil {
		return err
	}
	resp, err := call(in, Client.ListSecrets, &joulev1.ListSecretsRequest{Customer: c.Name})
	if err != nil {
		return err
	}
	if len(resp.Secrets) == 0 {
		in.hint("there is none: `joule secret set NAME` stores one")
	}
	return in.result(resp, 0, func(w io.Writer) error {
		t := reportTable([]string{"secret", "suppliers", "changed"})
		for _, s := range resp.Secrets {
			t.Row(s.Name, cmp.Or(s.Fault, strings.Join(s.OnlySuppliers, ", "), "any"), moment(s.ChangedUnixMs))
		}
		return t.Write(w)
	})
}

func removeSecret(in *invocation) error {
	if err := in.confirmed("deleting a secret"); err != nil {
		return err
	}
	c, err := in.customer()
	if err != nil {
		return err
	}
	s, err := call(in, Client.RemoveSecret, &joulev1.RemoveSecretRequest{Customer: c.Name, Name: in.arg(0)})
	if err != nil {
		return err
	}
	return in.done(s, 0, "%s is deleted", s.Name)
}
