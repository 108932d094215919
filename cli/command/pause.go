package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/driver/hostapi"
)

func hostdConfigFlag() cli.Flag {
	return &cli.StringFlag{Name: "config", Value: defaultHostdConfig, Usage: "`FILE` that configures the host's daemon"}
}

func (b *builder) pause() *cli.Command {
	return b.command(leaf{
		name: "pause", usage: "have this machine to yourself within 20 seconds",
		description: "Its tasks move to other hosts, and there is no fine. The pause lasts through restarts. Example: joule pause --until 23:00",
		flags:       []cli.Flag{&cli.StringFlag{Name: "until", Usage: "`TIME` of day at which it takes work again; default: when you resume"}, hostdConfigFlag()},
		run: func(in *invocation) error {
			if in.c.IsSet("until") && in.c.String("until") == "" {
				return invalid("", `until: must be a time of day such as "23:00" (got "")`)
			}
			return in.setPause(&hostapi.PauseRequest{Paused: true, Until: in.c.String("until")})
		},
	})
}

func (b *builder) resume() *cli.Command {
	return b.command(leaf{
		name: "resume", usage: "end this machine's pause", flags: []cli.Flag{hostdConfigFlag()},
		description: "It takes work again within the hours that it is sold, unless it is drained.",
		run:         func(in *invocation) error { return in.setPause(&hostapi.PauseRequest{}) },
	})
}

func (in *invocation) setPause(req *hostapi.PauseRequest) error {
	var state *hostapi.PauseState
	err := in.hostd(func(ctx context.Context, h Hostd) (err error) {
		state, err = h.SetPause(ctx, req)
		return err
	})
	if errors.Is(err, fs.ErrPermission) {
		return invalid("run it again with sudo", "only root may pause or resume this machine")
	} else if err != nil {
		return err
	}
	return in.value(state, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, pauseWords(req, state))
		return err
	})
}

func pauseWords(req *hostapi.PauseRequest, state *hostapi.PauseState) string {
	until := state.Until.Format("15:04")
	switch {
	case !state.Paused:
		return "Resumed: this machine may take work again."
	case state.TrafficCap:
		return "This machine is " + state.Problem() + ". Raise that value to take work sooner."
	case !req.Paused:
		return "Resumed, but this machine stays yours until " + until + ", when the hours that you sell begin."
	case state.Until.IsZero():
		until = "you run `joule resume`"
	}
	return "Paused until " + until + ". This machine is yours within 20 seconds."
}
