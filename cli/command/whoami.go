package command

import (
	"fmt"
	"io"
	"runtime"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func whoamiCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "whoami", Usage: "show your name, your role and the current cluster",
		Run: func(in *frame.Invocation) error {
			me, err := frame.Call(in, frame.Client.WhoAmI, &joulev1.WhoAmIRequest{})
			if err != nil {
				return err
			}
			return in.Done(me, 0, "%s (%s) at %s", me.GetPerson().GetName(), render.RoleOf(me.Person), in.CLI.String("addr"))
		},
	})
}

func versionCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "version", Usage: "show this program's version",
		Run: func(in *frame.Invocation) error {
			platform := runtime.GOOS + "/" + runtime.GOARCH
			return in.Value(map[string]string{"version": in.Deps.Version, "platform": platform}, func(w io.Writer) error {
				_, err := fmt.Fprintln(w, "joule version", in.Deps.Version)
				return err
			})
		},
	})
}
