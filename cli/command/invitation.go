package command

import (
	"encoding/hex"
	"errors"
	"os"
	"strings"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// isInvitation reports whether the arguments of login are an invitation, or a piece of one, rather than an address.
func isInvitation(args []string) bool {
	const addressMax = 100
	text := strings.Join(args, " ")
	return len(args) > 1 || strings.HasPrefix(text, "@") || len(text) > addressMax && !strings.Contains(text, "://")
}

// acceptInvitation saves a login under a new token, so that the invitation's copy stops working.
func acceptInvitation(in *frame.Invocation) error {
	invited, err := frame.PastedToken(in, access.ParseInvitation)
	if err != nil {
		return err
	}
	caFile, err := writeTemporary(invited.CA)
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(caFile) }()
	in.Login, err = in.Contexts().New("default") // so that no saved login applies
	if err != nil {
		return err
	}
	in.Secret = invited.Token
	if err := errors.Join(in.CLI.Set("addr", invited.Server), in.CLI.Set("ca-file", caFile)); err != nil {
		return err
	}
	me, err := frame.Call(in, frame.Client.WhoAmI, &joulev1.WhoAmIRequest{})
	if frame.ExitCode(err) == frame.ExitForbidden {
		return frame.Failf(frame.ExitForbidden, "an invitation works once: ask the operator for another", "this invitation was used or revoked, or isn't approved yet")
	} else if err != nil {
		return err
	}

	name, err := freeContext(in, me.GetPerson().GetName())
	if err != nil {
		return err
	}
	login, err := in.Contexts().New(name)
	if err != nil {
		return frame.Invalid(err)
	}
	login.Addr, login.Cluster = invited.Server, hex.EncodeToString(me.ClusterId)
	login.Person, login.Role = me.GetPerson().GetName(), render.RoleOf(me.Person)
	credentials, secret, err := in.Credentials()
	if err != nil {
		return err
	}
	// The new token is on disk before it counts, so that it can't get lost.
	if err := login.Save(caFile, secret); err != nil {
		return err
	}
	if _, err := frame.Call(in, frame.Client.RotateAccess, &joulev1.RotateAccessRequest{Key: in.Deps.NewKey(), Name: login.Person, Credentials: credentials}); err != nil {
		if frame.ExitCode(err) == frame.ExitWaiting {
			in.Hint("once it is approved, `joule login --context %s` logs you in", name)
		} else {
			in.Hint("run the command again. If it says that the invitation was used, `joule login --context %s` logs you in", name)
		}
		return err
	}
	if err := in.Contexts().Use(name); err != nil {
		return err
	}
	in.Login, in.Secret = login, secret
	return reportLogin(in, me, login)
}

// freeContext returns the name to save an invitation's login under. It replaces no saved login, whose token
// may be the only copy, unless --context names it.
func freeContext(in *frame.Invocation, person string) (string, error) {
	if name := in.CLI.String("context"); name != "" {
		return name, nil
	}
	for _, name := range []string{"default", person, person + "-2"} {
		if _, err := in.Contexts().Load(name); err != nil {
			return name, nil
		}
	}
	return "", frame.Invalidf(frame.HintContexts, "--context: missing, and the names default and %s are taken", person)
}

// writeTemporary returns the path of a new file with this text; "" for no text.
func writeTemporary(text string) (string, error) {
	if text == "" {
		return "", nil
	}
	f, err := os.CreateTemp("", "joule-ca-")
	if err != nil {
		return "", err
	}
	_, err = f.WriteString(text)
	return f.Name(), errors.Join(err, f.Close())
}
