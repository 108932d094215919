package command

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/contexts"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/textfile"
)

func loginCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "login", Usage: "save a cluster's address, CA certificate and token for later commands", Args: []string{"[URL|INVITATION]"}, Wraps: true,
		Description: "An invitation has all that it needs. With a URL, prompts for the token unless --token-file is given. With neither, lists the saved contexts, or switches to the context named by --context. " +
			"Example: joule login https://s1:7433 --ca-file joule-ca.pem --context prod",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "web", Usage: "print a link that signs a browser in to the dashboard, with the current login", DisableDefaultText: true}},
		Run:   login,
	})
}

func logoutCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "logout", Usage: "remove the current context, or the context named by --context",
		Description: "The token stays valid: `joule access rotate` or `revoke` invalidates it.",
		Run: func(in *frame.Invocation) error {
			name := cmp.Or(in.CLI.String("context"), in.Contexts().Current())
			if err := in.Contexts().Remove(name); err != nil {
				return frame.Failf(frame.ExitNotFound, frame.HintContexts, "%v", err)
			}
			return listContexts(in)
		},
	})
}

func login(in *frame.Invocation) error {
	if in.CLI.Bool("web") {
		return printSignInLink(in)
	}
	if isInvitation(in.Args) {
		return acceptInvitation(in)
	}
	name := in.CLI.String("context")
	if in.Arg(0) == "" && !in.OnCommandLine("addr") {
		if slices.ContainsFunc([]string{"token-file", "ca-file", "ssh-key"}, in.OnCommandLine) {
			return frame.Invalidf(in.Synopsis(), "URL: missing, but --token-file, --ca-file and --ssh-key need it")
		}
		if name != "" {
			if err := in.Contexts().Use(name); err != nil {
				return frame.Failf(frame.ExitNotFound, frame.HintContexts, "%v", err)
			}
		}
		return listContexts(in)
	}
	var err error
	if in.Login, err = in.Contexts().New(cmp.Or(name, "default")); err != nil {
		return frame.Invalid(err)
	}
	c := in.Login
	c.Addr = cmp.Or(in.Arg(0), in.CLI.String("addr"))
	if key := in.CLI.String("ssh-key"); key != "" {
		c.SSHKey, err = filepath.Abs(key)
	}
	if err := errors.Join(err, in.CLI.Set("addr", c.Addr)); err != nil {
		return err
	}
	me, err := whoAmI(in)
	if err != nil {
		return err
	}
	c.Person, c.Role, c.Cluster = me.GetPerson().GetName(), render.RoleOf(me.Person), hex.EncodeToString(me.ClusterId)
	if err := c.Save(in.CLI.String("ca-file"), in.Secret); err != nil {
		return err
	}
	if err := in.Contexts().Use(c.Name); err != nil {
		return err
	}
	return reportLogin(in, me, c)
}

func reportLogin(in *frame.Invocation, me *joulev1.WhoAmIResponse, c *contexts.Context) error {
	pinReceiptKeys(in)
	if os.Getenv("JOULE_ADDR") != "" {
		in.Hint("JOULE_ADDR is set and overrides the current context: unset it, or pass --context")
	}
	if os.Getenv("NOMAD_ADDR") != "" {
		in.Hint("NOMAD_ADDR is set, and jobs go there: unset it, or run `eval \"$(joule env)\"` again")
	}
	return in.Done(me, 0, "logged in to %s as %s (%s); the current context is %s", c.Addr, c.Person, c.Role, c.Name)
}

// whoAmI checks the caller's token with the server, and leaves it in in.secret. It asks for one
// if no file is given; an empty answer is right on the machine of a server without tokens.
func whoAmI(in *frame.Invocation) (_ *joulev1.WhoAmIResponse, err error) {
	if in.Secret, err = in.Token(); err == nil && in.Secret == "" && in.Deps.AskSecret != nil {
		in.Secret, err = in.AskSecret("Token: ")
		in.Secret = textfile.Trim(in.Secret)
	}
	if err != nil {
		return nil, err
	}
	return frame.Call(in, frame.Client.WhoAmI, &joulev1.WhoAmIRequest{})
}

func listContexts(in *frame.Invocation) error {
	all, err := in.Contexts().List()
	if err != nil {
		return err
	}
	if len(all) == 0 {
		in.Hint("no context is saved: joule login URL --ca-file FILE")
	}
	current := in.Contexts().Current()
	return in.Value(map[string]any{"current": current, "contexts": all}, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "CONTEXT"}, output.Column{Title: "ADDRESS"}, output.Column{Title: "NAME"}, output.Column{Title: "ROLE"})
		for _, c := range all {
			if c.Name == current {
				c.Name += " (current)"
			}
			t.Row(c.Name, c.Addr, c.Person, c.Role)
		}
		return t.Write(w)
	})
}

// printSignInLink prints a link that signs one browser in as the caller.
func printSignInLink(in *frame.Invocation) error {
	if in.Arg(0) != "" {
		return frame.Invalidf("first `joule login URL`, then `joule login --web`", "--web: uses the current login, and takes no URL (got %q)", frame.Short(in.Arg(0)))
	}
	in.Leaf.OneServer = true // the link must lead to a server that answers
	code := access.NewSignInCode()
	hash := sha256.Sum256([]byte(code))
	resp, err := frame.Call(in, frame.Client.CreateSignInLink, &joulev1.CreateSignInLinkRequest{Key: in.Deps.NewKey(), CodeSha256: hash[:]})
	if err != nil {
		return err
	}
	link := strings.TrimRight(in.CLI.String("addr"), "/") + "/sign-in?code=" + code
	in.Hint("open the link within %d minutes; it signs one browser in as you", ledger.SignInLinkMs/60_000)
	return in.Value(map[string]any{"url": link, "expires_unix_ms": resp.ExpiresUnixMs}, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, link)
		return err
	})
}
