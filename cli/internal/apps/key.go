package apps

import (
	"cmp"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func keyCommand(b *frame.Builder) *cli.Command {
	return frame.Group("key", "manage API keys for apps that are deployed with --require-key",
		b.Command(frame.Leaf{Name: "create", Usage: "create an API key and print it once", Args: []string{"NAME"}, Run: createKey,
			Description: "Clients send it as Authorization: Bearer KEY. Example: export OPENAI_API_KEY=$(joule key create web --app chat --rate 600)",
			Flags: []cli.Flag{frame.TextFlag("app", "accept the key only for this `APP` (default: all your apps)"),
				frame.TextFlag("rate", "maximum `NUMBER` of requests a minute, at each gateway (default: no limit)"), frame.CustomerFlag()}}),
		b.Command(frame.Leaf{Name: "list", Usage: "list API keys and their request counts", Flags: []cli.Flag{frame.CustomerFlag()}, Run: listKeys}),
		b.Command(frame.Leaf{Name: "revoke", Usage: "delete an API key; requests in flight finish", Args: []string{"NAME"}, NotFound: "`joule key list` lists the keys",
			Flags: []cli.Flag{frame.CustomerFlag()}, Run: revokeKey}))
}

func createKey(in *frame.Invocation) error {
	const perMinuteMax = 6_000_000
	req := &joulev1.CreateApiKeyRequest{Name: in.Arg(0)}
	if given(in, "app", &req.Job) && req.Job == "" {
		return frame.Invalidf("omit it for a key that all your apps accept", "--app: must not be empty")
	}
	if in.CLI.IsSet("rate") {
		n, err := frame.ParseUint("--rate", in.CLI.String("rate"), 1, perMinuteMax)
		if err != nil {
			return err
		}
		req.RequestsPerMinute = uint32(n)
	}
	c, err := in.Customer()
	if err != nil {
		return err
	}
	req.Customer = c.Name
	resp, err := frame.Call(in, frame.Client.CreateApiKey, req)
	if err != nil {
		return err
	}
	in.Hint("store the key now: it can't be shown again")
	return in.Done(resp, 0, "%s", resp.Secret)
}

func listKeys(in *frame.Invocation) error {
	c, err := in.Customer()
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ListApiKeys, &joulev1.ListApiKeysRequest{Customer: c.Name})
	if err != nil {
		return err
	}
	if len(resp.ApiKeys) == 0 {
		in.Hint("no API keys: `joule key create NAME` creates one")
	}
	return in.Result(resp, 0, func(w io.Writer) error {
		t := render.ReportTable([]string{"key", "app", "limit", "requests", "limited", "created"})
		for _, k := range resp.ApiKeys {
			limit := "none"
			if k.RequestsPerMinute > 0 {
				limit = fmt.Sprint(k.RequestsPerMinute, "/min")
			}
			t.Row(k.Name, cmp.Or(k.Job, "all"), limit, fmt.Sprint(k.Requests), fmt.Sprint(k.Limited), render.Moment(k.CreatedUnixMs))
		}
		return t.Write(w)
	})
}

func revokeKey(in *frame.Invocation) error {
	c, err := in.Customer()
	if err != nil {
		return err
	}
	k, err := frame.Call(in, frame.Client.RevokeApiKey, &joulev1.RevokeApiKeyRequest{Customer: c.Name, Name: in.Arg(0)})
	if err != nil {
		return err
	}
	return in.Done(k, 0, "%s is revoked", k.Name)
}
