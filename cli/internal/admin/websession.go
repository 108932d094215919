package admin

import (
	"cmp"
	"fmt"
	"io"
	"math"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func webSessionsCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "sessions", Usage: "list your dashboard sessions, or another user's", Args: []string{"[NAME]"}, NotFound: hintPeople,
		Run: func(in *frame.Invocation) error {
			resp, err := frame.Call(in, frame.Client.ListWebSessions, &joulev1.ListWebSessionsRequest{Person: in.Arg(0)})
			if err != nil {
				return err
			}
			if len(resp.Sessions) == 0 {
				return in.Done(resp, 0, "no browser is signed in as %s", cmp.Or(in.Arg(0), "you"))
			}
			return in.Result(resp, 0, func(w io.Writer) error {
				t := output.NewTable(output.Column{Title: "SESSION"}, output.Column{Title: "NAME"}, output.Column{Title: "STARTED"}, output.Column{Title: "EXPIRES"}, output.Column{Title: "BROWSER"})
				for _, s := range resp.Sessions {
					t.Row(fmt.Sprint(s.Id), s.Person, render.Moment(s.StartedUnixMs), render.Moment(s.ExpiresUnixMs), cmp.Or(s.Browser, "-"))
				}
				return t.Write(w)
			})
		},
	})
}

func signOutCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "sign-out", Usage: "revoke your dashboard sessions and unused sign-in links, or another user's", Args: []string{"[NAME]"}, Changing: true,
		Description: "The token stays valid. Example: joule access sign-out ann --session 7",
		Flags:       []cli.Flag{&cli.StringFlag{Name: "session", Usage: "revoke only the session with this `NUMBER`"}},
		NotFound:    "`joule access sessions NAME` lists a user's sessions",
		Run: func(in *frame.Invocation) (err error) {
			req, ended := &joulev1.EndWebSessionsRequest{Key: in.IdempotencyKey(), Person: in.Arg(0)}, "no browser is signed in as "+cmp.Or(in.Arg(0), "you")
			if in.CLI.IsSet("session") {
				if req.SessionId, err = frame.ParseUint("--session", in.CLI.String("session"), 1, math.MaxUint64); err != nil {
					return err
				}
				ended = fmt.Sprintf("web session %d has ended", req.SessionId)
			}
			resp, err := frame.Call(in, frame.Client.EndWebSessions, req)
			if err != nil {
				return err
			}
			return in.Done(resp, 0, "%s", ended)
		},
	})
}
