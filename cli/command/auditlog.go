package command

import (
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// followEvery is how often log --follow asks for new orders.
const followEvery = time.Second

func (b *builder) auditLog() *cli.Command {
	return b.command(leaf{
		name: "audit-log", usage: "show who gave which admin command and when, oldest first",
		description: periodHelp + "Example: joule audit-log --by ann --since 2026-11-30",
		flags: append(pageFlags("orders"),
			&cli.StringFlag{Name: "by", Usage: "only the orders of this `NAME`"},
			&cli.StringFlag{Name: "since", Usage: "only orders at this `TIME` or later"},
			&cli.BoolFlag{Name: "follow", Usage: "go on with new orders until Ctrl-C; JSON is one order a line", DisableDefaultText: true}),
		run: showLog,
	})
}

func showLog(in *invocation) (err error) {
	req := &joulev1.ListOrdersRequest{By: in.c.String("by")}
	if req.AfterId, req.PageSize, err = in.page(); err != nil {
		return err
	}
	if req.SinceUnixMs, _, err = in.timeFlag("since"); err != nil {
		return err
	}
	resp, err := call(in, Client.ListOrders, req)
	switch {
	case err != nil:
		return err
	case in.c.Bool("follow"):
		return followLog(in, req, resp)
	case len(resp.Orders) == 0:
		return in.done(resp, 0, "no orders")
	}
	if err := in.result(resp, 0, func(w io.Writer) error { return writeLog(w, resp.Orders, false) }); err != nil || !resp.More {
		return err
	}
	return in.cut("there are more orders: --after %d", resp.NextAfterId)
}

// followLog prints the first page and polls for more. It outlasts elections and restarts.
func followLog(in *invocation, req *joulev1.ListOrdersRequest, resp *joulev1.ListOrdersResponse) error {
	for {
		if err := in.print(func(w io.Writer) error { return writeLog(w, resp.GetOrders(), in.json) }); err != nil {
			return err
		}
		req.AfterId = max(req.AfterId, resp.GetNextAfterId())
		if !resp.GetMore() {
			select {
			case <-time.After(followEvery):
			case <-in.c.Done():
			}
		}
		next, err := call(in, Client.ListOrders, req)
		switch {
		case in.c.Err() != nil:
			return nil
		case err != nil && ExitCode(err) != exitUnavailable:
			return err
		case err != nil && resp != nil:
			in.hint("%v; trying again", err)
		}
		resp = next
	}
}

func writeLog(w io.Writer, orders []*joulev1.Order, asJSON bool) (err error) {
	for _, o := range orders {
		line := fmt.Sprintf("%5d  %s  %-14s  %s", o.Id, moment(o.UnixMs), o.By+signedMark(o), o.Text)
		if o.LapsesUnixMs != 0 {
			line += " [" + orderState(o) + "]"
		}
		if asJSON {
			err = json.NewEncoder(w).Encode(message{o, units(0)})
		} else {
			_, err = fmt.Fprintln(w, output.Clean(line))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
