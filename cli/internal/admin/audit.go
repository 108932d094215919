package admin

import (
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/settlement/money"
)

// auditError is nil where every check saw everything and found nothing.
func auditError(r *frame.AuditReport) error {
	var findings uint64
	for _, c := range r.Checks {
		findings += c.Findings
	}
	stopped := slices.ContainsFunc(r.Checks, func(c frame.AuditCheck) bool { return c.Stopped != "" })
	switch {
	case findings > 0:
		return frame.Failf(frame.ExitInternal, "", "audit of %s: %s", r.Dir, render.Count(findings, "finding"))
	case stopped:
		return frame.Failf(frame.ExitInternal, "", "audit of %s: a check could not be finished", r.Dir)
	case r.Forged > 0:
		return frame.Failf(frame.ExitInternal, "", "audit of %s: %s in the log", r.Dir, render.Count(r.Forged, "forged command"))
	}
	return nil
}

func auditCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "audit", Slow: "auditing", Usage: "recompute every balance from a journal, offline", Args: []string{"DIR"},
		Description: "DIR is a server's data_dir, or only its journal. The audit writes nothing, so the server may keep running. The exit code is 1 if a check fails, or if the log has a forged command.\nAn incomplete last block, from a running or killed server, is reported but is not an error.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "archive", Usage: "`PATH` of the history archive, or of a server.hcl with a history block"},
			&cli.StringFlag{Name: "receipt", Usage: "also check that this journal gives the log that a receipt or checkpoint in `FILE` is of"},
		},
		Run: func(in *frame.Invocation) (err error) {
			var signed []byte
			if in.CLI.IsSet("receipt") {
				signed, err = frame.ReadReceipt(in.CLI.String("receipt"))
				if err != nil {
					return err
				}
			}
			report, err := in.Deps.RunAudit(in.CLI.Context, in.Arg(0), in.CLI.String("archive"))
			if err != nil {
				return err
			}
			if in.CLI.IsSet("receipt") && report.CheckSigned != nil {
				if err := report.CheckSigned(in.CLI.String("receipt"), signed); err != nil {
					return frame.Invalid(err)
				}
			}
			if err := in.Value(report, func(w io.Writer) error { return writeAudit(w, report) }); err != nil {
				return err
			}
			return auditError(report)
		},
	})
}

func writeAudit(w io.Writer, r *frame.AuditReport) error {
	accounts := output.NewTable(output.Column{Title: "ACCOUNT"}, output.Column{Title: "BALANCE", Align: output.Point},
		output.Column{Title: "CURRENCY"})
	for _, a := range r.Accounts {
		accounts.Row(a.Name, money.Number(a.Currency, a.Balance), a.Currency.String())
	}
	checks := output.NewTable(output.Column{Title: "CHECK"}, output.Column{Title: "CHECKED", Align: output.Right},
		output.Column{Title: "FINDINGS", Align: output.Right}, output.Column{Title: "STOPPED"})
	for _, c := range r.Checks {
		checks.Row(c.Name, fmt.Sprint(c.Checked), fmt.Sprint(c.Findings), c.Stopped)
	}
	findings := output.NewTable(output.Column{Title: "FINDING"}, output.Column{Title: "BLOCK", Align: output.Right},
		output.Column{Title: "ENTRY", Align: output.Right}, output.Column{Title: "TEXT"})
	for _, f := range r.Findings {
		findings.Row(f.Check, seqOrNone(f.BlockSeq), seqOrNone(f.EntrySeq), f.Text)
	}
	signers := output.NewTable(output.Column{Title: "SIGNER"}, output.Column{Title: "ORDERS", Align: output.Right},
		output.Column{Title: "APPROVALS", Align: output.Right}, output.Column{Title: "SSH KEY"})
	for _, s := range r.Signers {
		signers.Row(s.Name, fmt.Sprint(s.Orders), fmt.Sprint(s.Approvals), s.Key)
	}
	forgeries := output.NewTable(output.Column{Title: "BLOCK", Align: output.Right}, output.Column{Title: "REFUSED AS FORGED"})
	for _, f := range r.Forgeries {
		forgeries.Row(fmt.Sprint(f.BlockSeq), f.Text+" ("+f.Refusal+")")
	}
	var totals output.Fields
	totals.Add("journal", "%d blocks, %d commands, %d entries (%d transfers), %d leases, %d usage records",
		r.Blocks, r.Commands, r.Entries, r.Transfers, r.Leases, r.Records)
	totals.Add("time", "%s to %s", render.Moment(r.FromUnixMs), render.Moment(r.ToUnixMs))
	totals.Add("digest", "%s", r.Digest)
	totals.Add("proof", "%s", provenBy(r))
	if r.Log != "" {
		totals.Add("receipts", "%s of log %s, root %s", render.Count(r.Seals, "seal"), r.Log, r.Root)
	}
	if r.Note != "" {
		totals.Add("note", "%s", r.Note)
	}
	if r.Forged > 0 {
		totals.Add("WARNING", "%s reached the log without a valid signature and changed nothing: a server may be in an attacker's hands", render.Count(r.Forged, "command"))
	}
	verdict := "every check passed"
	if auditError(r) != nil {
		verdict = "NOT every check passed"
	}
	totals.Add("verdict", "%s", verdict)
	for _, part := range []*output.Table{accounts, checks, signers, forgeries, findings} {
		if part.Empty() {
			continue
		}
		if err := part.Write(w); err != nil {
			return err
		}
		if _, err := fmt.Fprintln(w); err != nil {
			return err
		}
	}
	return totals.Write(w)
}

// provenBy says by which functions the blocks' digests prove the history.
func provenBy(r *frame.AuditReport) string {
	switch {
	case r.BLAKE3Blocks == 0:
		return "SHA-256"
	case r.SHA256Blocks == 0:
		return "BLAKE3"
	}
	return fmt.Sprintf("SHA-256 in %s, BLAKE3 in %d (those with compact usage records)", render.Count(r.SHA256Blocks, "block"), r.BLAKE3Blocks)
}

func seqOrNone(n uint64) string {
	if n == 0 {
		return "-"
	}
	return fmt.Sprint(n)
}
