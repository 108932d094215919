package billing

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/receipt/pinned"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

// sealWait is how long `joule receipt` waits for a document that is final to be signed.
const sealWait = 2 * time.Minute

func receiptCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "receipt", Slow: "waiting for the servers' signatures", Usage: "print a receipt that anyone can verify offline", Args: []string{"[DOCUMENT…]"},
		Description: "A DOCUMENT is a closed lease such as L42, or payout/7, fine/3 or invoice/12. The receipt is verified before it is printed. " +
			"Example: joule receipt L42 > l42.receipt",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "month", Usage: "all documents and daily statements of this `MONTH` in UTC, such as 2026-11"},
			&cli.StringFlag{Name: "day", Usage: "the same for one `DAY`, such as 2026-11-30"},
			frame.CustomerFlag(),
			&cli.StringFlag{Name: "supplier", Usage: "the supplier's `NAME`; only operators need to give it"},
			&cli.BoolFlag{Name: "policy", Usage: "print the cluster's pinned keys and witnesses instead, for joule verify", DisableDefaultText: true},
		},
		Run: printReceipt,
	})
}

var documentArg = regexp.MustCompile(`^(?:l|lease[/ -]?l?|(payout|fine|invoice)[/ -]?)?(e?[1-9][0-9]{0,18})$`)

// documentName turns an argument into the name that a document has in the log.
func documentName(arg string) (string, error) {
	m := documentArg.FindStringSubmatch(strings.ToLower(strings.TrimSpace(arg)))
	switch {
	case m == nil || m[2][0] == 'e' && m[1] != "payout":
		return "", frame.Invalidf(frame.HintLeases, "DOCUMENT: must be a lease such as L42, or payout/7, fine/3 or invoice/12 (got %q)", frame.Short(arg))
	case m[1] == "":
		return "lease L" + m[2], nil
	}
	return m[1] + " " + strings.ToUpper(m[2]), nil
}

func receiptRequest(in *frame.Invocation) (*joulev1.GetReceiptsRequest, error) {
	req := &joulev1.GetReceiptsRequest{Customer: in.CLI.String("customer"), Supplier: in.CLI.String("supplier"), SealNow: true}
	choices := min(len(in.Args), 1)
	for _, period := range []struct{ flag, layout string }{{"month", "2006-01"}, {"day", time.DateOnly}} {
		if !in.CLI.IsSet(period.flag) {
			continue
		}
		choices++
		req.Period = in.CLI.String(period.flag)
		if _, err := time.Parse(period.layout, req.Period); err != nil {
			return nil, frame.Invalidf("", "--%s: must be a %[1]s such as %s (got %q)", period.flag, "2026-11-30"[:len(period.layout)], frame.Short(req.Period))
		}
	}
	if in.CLI.Bool("policy") {
		choices++
	}
	if choices != 1 {
		return nil, frame.Invalidf(in.Synopsis(), "DOCUMENT, --month, --day, --policy: give exactly one of them")
	}
	named := map[string]bool{}
	for _, arg := range in.Args {
		name, err := documentName(arg)
		if err != nil {
			return nil, err
		}
		if !named[name] {
			named[name] = true
			req.Names = append(req.Names, name)
		}
	}
	return req, nil
}

func printReceipt(in *frame.Invocation) error {
	req, err := receiptRequest(in)
	if err != nil {
		return err
	}
	log, err := in.ReceiptLog()
	if err != nil {
		return err
	}
	if in.CLI.Bool("policy") {
		return printPolicy(in, log)
	}
	period, err := periodOf(in, req)
	if err != nil {
		return err
	}
	first, err := awaitSeals(in, log, req)
	if err != nil {
		return err
	}
	policy, err := log.Advance(first.GetLog())
	if err != nil {
		return frame.ReceiptFault(err)
	}
	text, err := pinned.Collect(period, first, func(page string) (*joulev1.Receipts, error) {
		req.Page = page
		return log.Get(req)
	})
	if err != nil {
		return in.Explain(err)
	}
	verified, err := receipt.Verify(text, policy)
	if err == nil {
		err = checkAllNamed(req.Names, verified)
	}
	if err != nil {
		return refusedReceipt(in, text, err)
	}
	if c := verified.Coverage; c != nil && !c.Complete {
		in.Hint("%s", coverageWords(c))
	}
	return printText(in, "receipt", text)
}

// refusedReceipt prints a receipt that fails all the same, if the servers have signed it: it is evidence.
func refusedReceipt(in *frame.Invocation, text []byte, cause error) error {
	if errors.Is(cause, receipt.ErrUnsigned) {
		return frame.Failf(frame.ExitUnavailable, "try again later; if it lasts, ask the operator and the witnesses", "%w", cause)
	}
	return errors.Join(frame.Failf(frame.ExitInternal, "the output is what the server sent: keep it as evidence", "%w", cause), printText(in, "receipt", text))
}

func printText(in *frame.Invocation, field string, text []byte) error {
	return in.Value(map[string]string{field: string(text)}, func(w io.Writer) error {
		_, err := io.WriteString(w, textfile.Printable(string(text)))
		return err
	})
}

func printPolicy(in *frame.Invocation, log *frame.ReceiptLog) error {
	state, err := log.State()
	if err != nil {
		return in.Explain(err)
	}
	if _, err := log.Advance(state); err != nil {
		return frame.ReceiptFault(err)
	}
	return printText(in, "policy", log.PolicyText())
}

// periodOf returns nil for a request of named documents.
func periodOf(in *frame.Invocation, req *joulev1.GetReceiptsRequest) (*receipt.Period, error) {
	role, name := "customer", req.Customer
	var err error
	switch {
	case req.Period == "":
		return nil, nil
	case req.Supplier != "":
		role, name = "supplier", req.Supplier
	case req.Customer == "":
		role, name, err = in.OwnParty()
	}
	if err == nil && name == "" {
		err = frame.Invalidf("", "--customer, --supplier: one of them is needed, since this token is neither's")
	}
	return &receipt.Period{Name: req.Period, Party: role + "/" + receipt.Escape(name, receipt.NameMax)}, err
}

// awaitSeals repeats a request until no document of it waits for its seal.
func awaitSeals(in *frame.Invocation, log *frame.ReceiptLog, req *joulev1.GetReceiptsRequest) (*joulev1.Receipts, error) {
	for began := time.Now(); ; {
		answer, err := log.Get(req)
		if err != nil {
			return nil, in.Explain(err)
		}
		if len(answer.Missing) == 0 {
			return answer, nil
		}
		for _, missing := range answer.Missing {
			if missing.Reason != joulev1.MissingReceipt_REASON_SEALING || time.Since(began) > sealWait {
				return nil, missingFault(missing)
			}
		}
		select {
		case <-in.CLI.Done():
			return nil, in.CLI.Err()
		case <-time.After(time.Second):
		}
	}
}

func missingFault(m *joulev1.MissingReceipt) error {
	switch m.Reason {
	case joulev1.MissingReceipt_REASON_OPEN:
		return frame.Failf(frame.ExitConflict, "a lease gets its receipt when it ends; until then, its charges are in the daily statements", "%s is still open", m.Name)
	case joulev1.MissingReceipt_REASON_UNCONVERTED:
		return frame.Failf(frame.ExitConflict, "`joule rate show` says why conversion is paused", "%s isn't final: its charge waits to be converted to JOULE", m.Name)
	case joulev1.MissingReceipt_REASON_SEALING:
		return frame.Failf(frame.ExitUnavailable, "`joule status` shows the servers", "%s is final, but a majority of the servers hasn't signed it", m.Name)
	}
	return frame.Failf(frame.ExitNotFound, "a payout gets its receipt when it is confirmed, and a fine when it can't be appealed any more", "%s not found in the log", m.Name)
}

// checkAllNamed fails if the server has sent other documents than those that were asked for.
func checkAllNamed(names []string, verified *receipt.Verified) error {
	sent := map[string]bool{}
	for _, d := range verified.Documents {
		sent[d.Name] = true
	}
	for _, name := range names {
		if !sent[name] {
			return fmt.Errorf("%s was dropped: the server's answer lacks it, and gives no reason", name)
		}
	}
	return nil
}
