package apps

import (
	"cmp"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/secrets"
	"github.com/joulecloud/joule/settlement/textfile"
)

const hintSetSecret = "`joule secret set NAME` stores a secret; `joule secret list` lists the names"

func secretCommand(b *frame.Builder) *cli.Command {
	return frame.Group("secret", "manage passwords and keys for tasks, stored outside their jobs",
		b.Command(frame.Leaf{Name: "set", Usage: "store a secret from standard input or a prompt", Args: []string{"NAME"}, Run: setSecret,
			Description: "The owner of a host can read the secrets of the tasks that run there. Example: joule secret set API_KEY --only-suppliers west-dc < key.txt",
			Flags: []cli.Flag{frame.TextFlag("only-suppliers", `release it only to hosts of the suppliers with these `+"`NAMES`"+`; "" removes the restriction`), frame.CustomerFlag(),
				frame.SwitchFlag("bucket-key", "store the key in the AWS_ variables, for joule run's s3:// URLs; no host gets it"),
				frame.YesFlag("don't ask before a bucket's key and an ordinary secret replace each other")}}),
		b.Command(frame.Leaf{Name: "import", Usage: "store each variable of a .env file as a secret", Args: []string{"FILE"}, Run: importSecrets,
			Flags: []cli.Flag{frame.TextFlag("only-suppliers", "release them only to hosts of the suppliers with these `NAMES`"),
				frame.TextFlag("prefix", "`TEXT` to put before each secret's name, such as staging_"),
				frame.YesFlag("also replace secrets that jobs use"), frame.CustomerFlag()}}),
		b.Command(frame.Leaf{Name: "list", Usage: "list secrets, without their values", Flags: []cli.Flag{frame.CustomerFlag()}, Run: listSecrets}),
		b.Command(frame.Leaf{Name: "remove", Usage: "delete a secret; tasks that need it can no longer start", Args: []string{"NAME"},
			Flags: []cli.Flag{frame.YesFlag("confirm the deletion"), frame.CustomerFlag()}, Run: removeSecret}))
}

// secretValue reads text as people save it, without its last line break. It is never an argument,
// which a shell's history would keep.
func secretValue(in *frame.Invocation) (string, error) {
	if in.Deps.AskSecret != nil {
		return in.Deps.AskSecret(in.CLI.Context, "value of "+in.Arg(0)+": ")
	}
	const most = 4 * secrets.ValueBytesMax // in UTF-16 it is larger
	b, err := io.ReadAll(io.LimitReader(in.Deps.In, most))
	if err == nil && len(b) < most {
		b, err = textfile.Decode(b)
	}
	value := strings.TrimSuffix(string(b), "\n")
	if err != nil {
		return "", frame.Invalidf("encode binary data first, for example with base64", "the value must be text in UTF-8 or UTF-16")
	} else if len(value) > secrets.ValueBytesMax {
		return "", frame.Invalidf("", "the value must be at most %d KiB", secrets.ValueBytesMax>>10)
	}
	return value, nil
}

func setSecret(in *frame.Invocation) error {
	if err := secrets.CheckName(in.Arg(0)); err != nil {
		return frame.Invalidf("the value comes from standard input", "NAME: %v", err)
	}
	c, err := in.Customer()
	if err != nil {
		return err
	}
	req := &joulev1.SetSecretRequest{Customer: c.Name, Name: in.Arg(0), OnlySuppliers: app.List(in.CLI.String("only-suppliers"))}
	req.AnySupplier = in.CLI.IsSet("only-suppliers") && len(req.OnlySuppliers) == 0
	if err := confirmKindOfSecret(in, req); err != nil {
		return err
	}
	if in.CLI.Bool("bucket-key") {
		return setBucketKey(in, req)
	}
	if req.Value, err = secretValue(in); err != nil {
		return err
	}
	s, err := frame.Call(in, frame.Client.SetSecret, req)
	if err != nil {
		return err
	}
	in.Hint("running tasks keep the old value until `joule deploy --name APP --secret %s`", s.Name)
	return in.Done(s, 0, "%s is stored. Whoever owns a host can read the secrets of the tasks on it: %s", s.Name,
		cmp.Or(strings.Join(s.OnlySuppliers, ", "), "any supplier, unless --only-suppliers names some"))
}

// confirmKindOfSecret warns if a new value would also change who gets the secret.
func confirmKindOfSecret(in *frame.Invocation, req *joulev1.SetSecretRequest) error {
	stored, err := frame.Call(in, frame.Client.ListSecrets, &joulev1.ListSecretsRequest{Customer: req.Customer})
	if err != nil {
		return err
	}
	for _, old := range stored.Secrets {
		switch {
		case old.Name != req.Name || old.BucketKey == in.CLI.Bool("bucket-key"):
		case old.BucketKey:
			return in.ConfirmWarnings(bucketKeyWarning(old.Name))
		default:
			return in.ConfirmWarnings(old.Name + " becomes a bucket's key, which no task gets: tasks that need this secret can no longer start")
		}
	}
	return nil
}

func bucketKeyWarning(name string) string {
	return name + " is a bucket's key, and becomes an ordinary secret: runs can't use it for s3:// URLs, and hosts can get it"
}

func listSecrets(in *frame.Invocation) error {
	c, err := in.Customer()
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ListSecrets, &joulev1.ListSecretsRequest{Customer: c.Name})
	if err != nil {
		return err
	}
	if len(resp.Secrets) == 0 {
		in.Hint("no secrets: `joule secret set NAME` stores one")
	}
	return in.Result(resp, 0, func(w io.Writer) error {
		t := render.ReportTable([]string{"secret", "suppliers", "changed"})
		for _, s := range resp.Secrets {
			t.Row(s.Name, cmp.Or(s.Fault, strings.Join(s.OnlySuppliers, ", "), "any"), render.Moment(s.ChangedUnixMs))
		}
		return t.Write(w)
	})
}

func removeSecret(in *frame.Invocation) error {
	if err := in.CheckNomadLogin(); err != nil { // or the search for its users would find none
		return err
	}
	var users []string
	_ = withNomad(in, func(_ string, nomad *app.Client) (err error) { // a token may lack the right to read jobs
		users, err = nomad.UsersOfSecret(in.CLI.Context, in.Arg(0))
		return err
	})
	if len(users) > 0 {
		in.Hint("%s is needed by %s: no new task starts without it, also after a failover", frame.Short(in.Arg(0)), strings.Join(users, ", "))
	}
	if err := in.Confirmed("deleting a secret"); err != nil {
		return err
	}
	c, err := in.Customer()
	if err != nil {
		return err
	}
	s, err := frame.Call(in, frame.Client.RemoveSecret, &joulev1.RemoveSecretRequest{Customer: c.Name, Name: in.Arg(0)})
	if err != nil {
		return err
	}
	return in.Done(s, 0, "%s is deleted", s.Name)
}
