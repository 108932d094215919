package command

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/settlement/refusal"
)

// errorsName is the command that `joule help errors` runs.
const errorsName = "errors"

func errorsCommand(b *frame.Builder) *cli.Command {
	c := b.Command(frame.Leaf{Name: errorsName, Usage: "list the API's error reasons and their codes", Run: listErrors})
	c.Hidden = true // found by `joule help errors` and --help
	return c
}

// errorShown is a row of the JSON of help errors.
type errorShown struct {
	Reason  string `json:"reason"`
	Ledger  string `json:"ledger"`
	Connect string `json:"connect"`
	HTTP    int    `json:"http"`
	Exit    int    `json:"exit"`
	Meaning string `json:"meaning"`
}

func listErrors(in *frame.Invocation) error {
	var rows []errorShown
	for _, r := range refusal.Table() {
		row := errorShown{Reason: r.Name(), Ledger: "-", Connect: r.Connect.String(), HTTP: r.HTTP(), Exit: r.Exit, Meaning: r.Meaning}
		if r.Ledger != 0 {
			row.Ledger = r.Ledger.String()
		}
		rows = append(rows, row)
	}
	return in.Value(map[string]any{"errors": rows}, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "REASON"}, output.Column{Title: "LEDGER"}, output.Column{Title: "CONNECT"},
			output.Column{Title: "HTTP", Align: output.Right}, output.Column{Title: "EXIT", Align: output.Right}, output.Column{Title: "MEANING"})
		for _, r := range rows {
			t.Row(r.Reason, r.Ledger, r.Connect, fmt.Sprint(r.HTTP), fmt.Sprint(r.Exit), r.Meaning)
		}
		return t.Write(w)
	})
}
