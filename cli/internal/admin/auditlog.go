package admin

import (
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// followEvery is how often log --follow asks for new orders.
const followEvery = time.Second

func auditLogCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "audit-log", Usage: "show the audit log of admin commands, oldest first",
		Description: frame.PeriodHelp + "Example: joule audit-log --by ann --since 2026-11-30",
		Flags: append(frame.PageFlags("commands"),
			&cli.StringFlag{Name: "by", Usage: "only commands from the user with this `NAME`"},
			&cli.StringFlag{Name: "since", Usage: "only commands at or after this `TIME`"},
			&cli.BoolFlag{Name: "follow", Usage: "follow new commands until Ctrl-C; JSON has one command per line", DisableDefaultText: true}),
		Run: showLog,
	})
}

func showLog(in *frame.Invocation) (err error) {
	req := &joulev1.ListOrdersRequest{By: in.CLI.String("by")}
	if req.AfterId, req.PageSize, err = in.Page(); err != nil {
		return err
	}
	if req.SinceUnixMs, _, err = in.TimeFlag("since"); err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ListOrders, req)
	switch {
	case err != nil:
		return err
	case in.CLI.Bool("follow"):
		return followLog(in, req, resp)
	case len(resp.Orders) == 0:
		return in.Done(resp, 0, "no admin commands")
	}
	if err := in.Result(resp, 0, func(w io.Writer) error { return writeLog(w, resp.Orders, false) }); err != nil || !resp.More {
		return err
	}
	return in.Incomplete("there are more admin commands: --after %d", resp.NextAfterId)
}

// followLog prints the first page and polls for more. It outlasts elections and restarts.
func followLog(in *frame.Invocation, req *joulev1.ListOrdersRequest, resp *joulev1.ListOrdersResponse) error {
	for {
		if err := in.Print(func(w io.Writer) error { return writeLog(w, resp.GetOrders(), in.JSON) }); err != nil {
			return err
		}
		req.AfterId = max(req.AfterId, resp.GetNextAfterId())
		if !resp.GetMore() {
			select {
			case <-time.After(followEvery):
			case <-in.CLI.Done():
			}
		}
		next, err := frame.Call(in, frame.Client.ListOrders, req)
		switch {
		case in.CLI.Err() != nil:
			return nil
		case err != nil && frame.ExitCode(err) != frame.ExitUnavailable:
			return err
		case err != nil && resp != nil:
			in.Hint("%v; trying again", err)
		}
		resp = next
	}
}

func writeLog(w io.Writer, orders []*joulev1.Order, asJSON bool) (err error) {
	for _, o := range orders {
		line := fmt.Sprintf("%5d  %s  %-14s  %s", o.Id, render.Moment(o.UnixMs), o.By+signedMark(o), o.Text)
		if o.LapsesUnixMs != 0 {
			line += " [" + orderState(o) + "]"
		}
		if asJSON {
			err = json.NewEncoder(w).Encode(render.JSON(o, 0))
		} else {
			_, err = fmt.Fprintln(w, output.Clean(line))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
