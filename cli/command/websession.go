package command

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// printSignInLink prints a link that signs one browser in as the caller.
func printSignInLink(in *invocation) error {
	if in.arg(0) != "" {
		return invalid("first `joule login URL`, then `joule login --web`", "--web: is for the current login, and takes no URL (got %q)", short(in.arg(0)))
	}
	in.leaf.oneServer = true // the link must lead to a server that answers
	code := access.NewSignInCode()
	hash := sha256.Sum256([]byte(code))
	resp, err := call(in, Client.CreateSignInLink, &joulev1.CreateSignInLinkRequest{Key: in.deps.NewKey(), CodeSha256: hash[:]})
	if err != nil {
		return err
	}
	link := strings.TrimRight(in.c.String("addr"), "/") + "/sign-in?code=" + code
	in.hint("open the link within %d minutes; it signs one browser in as you", ledger.SignInLinkMs/60_000)
	return in.value(map[string]any{"url": link, "expires_unix_ms": resp.ExpiresUnixMs}, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, link)
		return err
	})
}

func (b *builder) webSessions() *cli.Command {
	return b.command(leaf{
		name: "sessions", usage: "list the browsers that are signed in as you, or as a person", args: []string{"[NAME]"}, notFound: hintPeople,
		run: func(in *invocation) error {
			resp, err := call(in, Client.ListWebSessions, &joulev1.ListWebSessionsRequest{Person: in.arg(0)})
			if err != nil {
				return err
			}
			if len(resp.Sessions) == 0 {
				return in.done(resp, 0, "no browser is signed in as %s", cmp.Or(in.arg(0), "you"))
			}
			return in.result(resp, 0, func(w io.Writer) error {
				t := output.NewTable(output.Column{Title: "SESSION"}, output.Column{Title: "NAME"}, output.Column{Title: "STARTED"}, output.Column{Title: "EXPIRES"}, output.Column{Title: "BROWSER"})
				for _, s := range resp.Sessions {
					t.Row(fmt.Sprint(s.Id), s.Person, moment(s.StartedUnixMs), moment(s.ExpiresUnixMs), cmp.Or(s.Browser, "-"))
				}
				return t.Write(w)
			})
		},
	})
}

func (b *builder) signOut() *cli.Command {
	return b.command(leaf{
		name: "sign-out", usage: "end your web sessions and unused links, or a person's", args: []string{"[NAME]"}, changing: true,
		description: "The token stays valid. Example: joule access sign-out ann --session 7",
		flags:       []cli.Flag{&cli.StringFlag{Name: "session", Usage: "end only the session with this `NUMBER`"}},
		notFound:    "`joule access sessions NAME` lists a person's sessions",
		run: func(in *invocation) (err error) {
			req, ended := &joulev1.EndWebSessionsRequest{Key: in.idempotencyKey(), Person: in.arg(0)}, "no browser is signed in as "+cmp.Or(in.arg(0), "you")
			if in.c.IsSet("session") {
				if req.SessionId, err = parseUint("--session", in.c.String("session"), 1, math.MaxUint64); err != nil {
					return err
				}
				ended = fmt.Sprintf("web session %d has ended", req.SessionId)
			}
			resp, err := call(in, Client.EndWebSessions, req)
			if err != nil {
				return err
			}
			return in.done(resp, 0, "%s", ended)
		},
	})
}
