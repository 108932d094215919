package admin

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/settlement/access"
)

func tokenCommand(b *frame.Builder) *cli.Command {
	return frame.Group("token", "create entries for the servers' tokens_file; see also `joule access`",
		b.Command(frame.Leaf{
			Name: "create", Usage: "create a token, and print it once with its tokens_file entry", Args: []string{"NAME"},
			Description: "NAME is the user or program that gets the token; an operator's commands are logged under it. The token itself is not stored. " +
				"Servers reload a changed tokens_file automatically. Example: joule operator token create acme-ci --role customer --subject acme --file /etc/joule/tokens.hcl",
			Flags: []cli.Flag{
				roleFlag(),
				&cli.StringFlag{Name: "subject", Usage: "the customer's or supplier's `NAME`"},
				&cli.StringFlag{Name: "file", Usage: "append the entry to this tokens `FILE`, created with mode 0600 if needed"},
			},
			Run: createToken,
		}))
}

// tokenMade is the JSON of token create.
type tokenMade struct {
	Name    string `json:"name"`
	Role    string `json:"role"`
	Subject string `json:"subject"`
	Token   string `json:"token"`
	SHA256  string `json:"sha256"`
	File    string `json:"file"`
}

func createToken(in *frame.Invocation) error {
	role, err := role(in)
	if err != nil {
		return err
	}
	secret, t, err := in.Deps.NewToken(in.Arg(0), role, in.CLI.String("subject"))
	if err != nil {
		return frame.Invalid(err)
	}
	file := in.CLI.String("file")
	if file != "" {
		if err := access.Append(file, t); err != nil {
			return frame.Invalid(err)
		}
	}
	v := tokenMade{Name: t.Name, Role: t.Role, Subject: t.Subject, Token: secret, SHA256: t.SHA256, File: file}
	return in.Value(v, func(w io.Writer) error {
		if file == "" {
			_, err := fmt.Fprintf(w, "%s\n\nfor the servers' tokens_file:\n%s", secret, t.HCL())
			return err
		}
		_, err := fmt.Fprintf(w, "%s\n", secret)
		return err
	})
}
