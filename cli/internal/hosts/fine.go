package hosts

import (
	"encoding/hex"
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const hintFines = "`joule fine list` lists the fines"

// caseFlags describe an offence.
func caseFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "lease", Usage: "the `LEASE` whose customer was harmed"},
		&cli.StringFlag{Name: "supplier", Usage: "the supplier's `NAME` (default: the lease's supplier)"},
		&cli.StringFlag{Name: "reason", Usage: "`REASON`: equivocation, 'host lost' or breach (required)"},
		&cli.StringSliceFlag{Name: "evidence", Usage: "`ENTRY[:HASH]`: a journal entry's sequence number, and the hex hash of its usage record; may be repeated (required)"},
	}
}

func fineCommand(b *frame.Builder) *cli.Command {
	one := func(name, usage, description string, flags []cli.Flag, run func(*frame.Invocation, uint32) (*joulev1.Fine, error)) *cli.Command {
		return b.Command(frame.Leaf{Name: name, Usage: usage, Description: description, Args: []string{"NUMBER"}, Changing: true, Flags: flags,
			NotFound: hintFines, Run: func(in *frame.Invocation) error {
				id, err := in.NumberArg(0)
				if err != nil {
					return err
				}
				f, err := run(in, id)
				if err != nil {
					return err
				}
				return fineDone(in, f)
			}})
	}
	return frame.Group("fine", "manage fines against suppliers",
		b.Command(frame.Leaf{
			Name: "list", Usage: "list fines, oldest first", Run: listFines, NotFound: frame.HintSuppliers,
			Flags: append(frame.PageFlags("fines"), &cli.StringFlag{Name: "supplier", Usage: "only for the supplier with this `NAME`"},
				&cli.BoolFlag{Name: "open", Usage: "only fines that are not final, voided or lapsed", DisableDefaultText: true}),
		}),
		b.Command(frame.Leaf{Name: "show", Usage: "show a fine and how its amount was calculated", Args: []string{"NUMBER"}, NotFound: hintFines, Run: showFine}),
		b.Command(frame.Leaf{
			Name: "simulate", Usage: "calculate a fine without issuing it",
			Description: "Example: joule fine simulate --lease L12 --reason 'host lost' --evidence 4711",
			Flags:       append(caseFlags(), &cli.BoolFlag{Name: "manual", Usage: "calculate it as a fine that operators propose and approve", DisableDefaultText: true}),
			NotFound:    frame.HintLeases, Run: simulateFine,
		}),
		b.Command(frame.Leaf{
			Name: "issue", Usage: "issue a fine for an offence that the ledger recorded", Changing: true,
			Description: "`joule fine offences` lists the offences. Example: joule fine issue --lease L12 --reason equivocation --evidence 4711:ab… --yes",
			Flags:       append(caseFlags(), frame.YesFlag("confirm the fine (required)")), NotFound: frame.HintLeases, Run: issueFine,
		}),
		b.Command(frame.Leaf{
			Name: "propose", Usage: "propose a fine for a second operator to approve", Changing: true,
			Description: "Example: joule fine propose --supplier west-dc --reason breach --evidence 4711 --why 'sold a disk with data'",
			Flags:       append(caseFlags(), frame.WhyFlag()), NotFound: frame.HintLeases, Run: proposeFine,
		}),
		evidenceCommand(b),
		one("uphold", "propose the fine for a customer's report, for a second operator to approve",
			"Repeat the evidence first. Example: joule fine uphold 3 --why 'two other hosts gave the expected results'", []cli.Flag{frame.WhyFlag()}, upholdReport),
		one("answer", "answer a customer's report before operators decide", "The fine can still be appealed later. Example: joule fine answer 3 --why 'the program uses random numbers'",
			[]cli.Flag{frame.WhyFlag()}, answerReport),
		one("approve", "issue a fine that another operator proposed", "Example: joule fine approve 3 --yes",
			[]cli.Flag{frame.YesFlag("confirm the fine (required)")}, func(in *frame.Invocation, id uint32) (*joulev1.Fine, error) {
				if err := in.Confirmed("approving fine %d", id); err != nil {
					return nil, err
				}
				resp, err := frame.Call(in, frame.Client.ApproveFine, &joulev1.ApproveFineRequest{Key: in.IdempotencyKey(), FineId: id})
				return resp.GetFine(), err
			}),
		one("appeal", "appeal a fine within its appeal window", "Example: joule fine appeal 3 --supplier west-dc --why 'the power was cut'",
			[]cli.Flag{frame.WhyFlag(), &cli.StringFlag{Name: "supplier", Usage: "the fined supplier's `NAME` (default: your own)"}},
			func(in *frame.Invocation, id uint32) (*joulev1.Fine, error) {
				why, err := in.Required("why")
				if err != nil {
					return nil, err
				}
				resp, err := frame.Call(in, frame.Client.AppealFine, &joulev1.AppealFineRequest{Key: in.IdempotencyKey(), FineId: id, Supplier: in.CLI.String("supplier"), Why: why})
				return resp.GetFine(), err
			}),
		one("void", "reject a report, or void a proposal or a fine that is not final", "The supplier gets the money back. Example: joule fine void 3 --why 'the network was ours' --yes",
			[]cli.Flag{frame.WhyFlag(), frame.YesFlag("confirm voiding the fine (required)")}, func(in *frame.Invocation, id uint32) (*joulev1.Fine, error) {
				why, err := in.ConfirmedWhy("voiding fine %d", id)
				if err != nil {
					return nil, err
				}
				resp, err := frame.Call(in, frame.Client.VoidFine, &joulev1.VoidFineRequest{Key: in.IdempotencyKey(), FineId: id, Why: why})
				return resp.GetFine(), err
			}),
		b.Command(frame.Leaf{
			Name: "offences", Usage: "list the offences that the ledger recorded, oldest first",
			Flags: append(frame.PageFlags("offences"), &cli.BoolFlag{Name: "open", Usage: "only offences without a fine", DisableDefaultText: true}), Run: listOffences,
		}),
		scheduleCommand(b))
}

// fineCase reads the flags of caseFlags.
func fineCase(in *frame.Invocation) (*joulev1.FineCase, error) {
	c := &joulev1.FineCase{Supplier: in.CLI.String("supplier")}
	var err error
	if text := in.CLI.String("lease"); text != "" {
		if c.LeaseId, err = frame.ParseUint("--lease", strings.TrimPrefix(text, "L"), 1, math.MaxInt64); err != nil {
			return nil, err
		}
	}
	if c.Reason, err = in.Required("reason"); err != nil {
		return nil, err
	}
	evidence := in.CLI.StringSlice("evidence")
	if len(evidence) == 0 {
		return nil, frame.Invalidf("`joule fine offences` and `joule lease explain LEASE` show journal entries", "--evidence: required")
	}
	for _, text := range evidence {
		entry, hash, _ := strings.Cut(text, ":")
		n, err := frame.ParseUint("--evidence", entry, 1, math.MaxInt64)
		if err != nil {
			return nil, err
		}
		b, err := hex.DecodeString(hash)
		if err != nil || len(b) != 0 && len(b) != 16 {
			return nil, frame.Invalidf("", "--evidence: the hash must be 32 hex digits (got %q)", frame.Short(hash))
		}
		c.Evidence = append(c.Evidence, &joulev1.Evidence{Entry: n, Hash: b})
	}
	return c, nil
}

func fineDone(in *frame.Invocation, f *joulev1.Fine) error {
	p := f.GetPlan()
	what := fmt.Sprintf("fine %d of %s for %s: %s", f.GetId(), p.GetSupplier(), p.GetReason(), f.GetState())
	if f.GetState() == "voided" {
		return in.Done(f, 0, "%s, %s returned", what, render.Amount(render.Joule, p.GetTakenNj()))
	}
	if f.GetIssuedUnixMs() != 0 {
		what += fmt.Sprintf(", %s taken of %s", render.Amount(render.Joule, p.GetTakenNj()), render.Amount(render.Joule, p.GetAmountNj()))
	}
	if f.GetEndsUnixMs() != 0 {
		what += ", until " + render.Moment(f.GetEndsUnixMs())
	}
	return in.Done(f, 0, "%s", what)
}

func issueFine(in *frame.Invocation) error {
	c, err := fineCase(in)
	if err != nil {
		return err
	}
	if err := in.Confirmed("a fine for %s", c.GetReason()); err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.IssueFine, &joulev1.IssueFineRequest{Key: in.IdempotencyKey(), Case: c})
	if err != nil {
		return err
	}
	return fineDone(in, resp.GetFine())
}

func proposeFine(in *frame.Invocation) error {
	c, err := fineCase(in)
	if err != nil {
		return err
	}
	why, err := in.Required("why")
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ProposeFine, &joulev1.ProposeFineRequest{Key: in.IdempotencyKey(), Case: c, Why: why})
	if err != nil {
		return err
	}
	return fineDone(in, resp.GetFine())
}

func simulateFine(in *frame.Invocation) error {
	c, err := fineCase(in)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.SimulateFine, &joulev1.SimulateFineRequest{Case: c, Manual: in.CLI.Bool("manual")})
	if err != nil {
		return err
	}
	err = in.Result(resp, 0, func(w io.Writer) error {
		f := &output.Fields{}
		planFields(f, resp.GetPlan())
		return f.Write(w)
	})
	if err == nil && resp.GetPlan().GetRequiredNj() == 0 {
		in.Hint("a fine is a share of the required stake, and no stake is required: set one with `joule policy stake` first")
	}
	return err
}

func planFields(f *output.Fields, p *joulev1.FinePlan) {
	f.Add("supplier", "%s", p.GetSupplier())
	f.Add("reason", "%s, the %s's side", p.GetReason(), p.GetSide())
	if p.GetLeaseId() != 0 {
		f.Add("lease", "%s of %s", render.LeaseName(p.GetLeaseId()), p.GetCustomer())
	}
	f.Add("required", "%s of stake", render.Amount(render.Joule, p.GetRequiredNj()))
	f.Add("offences", "%d before within the window", p.GetPrior())
	f.Add("schedule", "%s", render.Amount(render.Joule, p.GetScheduleNj()))
	f.Add("amount", "%s within the cap of the day", render.Amount(render.Joule, p.GetAmountNj()))
	f.Add("taken", "%s: %s of earnings, %s of stake, %s of unbonding", render.Amount(render.Joule, p.GetTakenNj()), render.Amount(render.Joule, p.GetFromEarningsNj()),
		render.Amount(render.Joule, p.GetFromStakeNj()), render.Amount(render.Joule, p.GetFromUnbondingNj()))
	f.Add("remedy", "%s of it to the customer", render.Amount(render.Joule, p.GetRemedyNj()))
	f.Add("final", "%s", render.Moment(p.GetFinalUnixMs()))
}

func showFine(in *frame.Invocation) error {
	id, err := in.NumberArg(0)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.GetFine, &joulev1.GetFineRequest{FineId: id})
	if err != nil {
		return err
	}
	v := resp.GetFine()
	return in.Result(v, 0, func(w io.Writer) error {
		f := &output.Fields{}
		f.Add("fine", "%d, %s", v.GetId(), v.GetState())
		if v.GetClaim() != "" && v.GetPlan().GetAmountNj() == 0 { // it isn't issued, or the caller is the customer
			briefPlanFields(f, v.GetPlan())
		} else {
			planFields(f, v.GetPlan())
		}
		reportFields(f, v)
		for _, e := range v.GetCase().GetEvidence() {
			f.Add("evidence", "%s", evidence(e))
		}
		f.Add("opened", "%s", render.Moment(v.GetOpenedUnixMs()))
		f.Add("issued", "%s", render.Moment(v.GetIssuedUnixMs()))
		f.Add("ends", "%s", render.Moment(v.GetEndsUnixMs()))
		for _, who := range []struct{ label, who, why string }{{"proposed", v.GetProposedBy(), v.GetWhy()},
			{"approved", v.GetApprovedBy(), ""}, {"appeal", v.GetPlan().GetSupplier(), v.GetAppeal()}, {"voided", v.GetVoidedBy(), v.GetVoidWhy()}} {
			switch {
			case who.label == "appeal" && who.why == "", who.who == "":
			case who.why == "":
				f.Add(who.label, "by %s", who.who)
			default:
				f.Add(who.label, "by %s: %s", who.who, who.why)
			}
		}
		return f.Write(w)
	})
}

func evidence(e *joulev1.Evidence) string {
	if len(e.GetHash()) == 0 {
		return fmt.Sprint("entry ", e.GetEntry())
	}
	return fmt.Sprintf("entry %d, record %x", e.GetEntry(), e.GetHash())
}

func listFines(in *frame.Invocation) error {
	after, limit, err := in.Page()
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ListFines, &joulev1.ListFinesRequest{Supplier: in.CLI.String("supplier"), OpenOnly: in.CLI.Bool("open"),
		PageSize: limit, AfterId: after})
	if err != nil {
		return err
	}
	err = in.Result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "FINE", Align: output.Right}, output.Column{Title: "STATE"}, output.Column{Title: "SUPPLIER"},
			output.Column{Title: "REASON"}, output.Column{Title: "LEASE"}, output.Column{Title: "TAKEN JOULE", Align: output.Point},
			output.Column{Title: "REMEDY JOULE", Align: output.Point}, output.Column{Title: "OPENED"}, output.Column{Title: "ENDS"})
		for _, v := range resp.GetFines() {
			p := v.GetPlan()
			t.Row(render.IDName(v.GetId()), v.GetState(), p.GetSupplier(), p.GetReason(), render.LeaseOrNone(p.GetLeaseId()),
				render.JouleNumber(p.GetTakenNj()), render.JouleNumber(p.GetRemedyNj()), render.Moment(v.GetOpenedUnixMs()), render.Moment(v.GetEndsUnixMs()))
		}
		return t.Write(w)
	})
	if err == nil && resp.GetMore() && len(resp.GetFines()) > 0 {
		err = in.Incomplete("there are more fines: --after %d shows them", resp.GetFines()[len(resp.GetFines())-1].GetId())
	}
	return err
}

func listOffences(in *frame.Invocation) error {
	after, limit, err := in.Page()
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ListOffences, &joulev1.ListOffencesRequest{OpenOnly: in.CLI.Bool("open"), PageSize: limit, AfterId: after})
	if err != nil {
		return err
	}
	err = in.Result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "OFFENCE", Align: output.Right}, output.Column{Title: "REASON"}, output.Column{Title: "LEASE"},
			output.Column{Title: "TIME"}, output.Column{Title: "EVIDENCE"}, output.Column{Title: "FINE"})
		for _, o := range resp.GetOffences() {
			fine := "-"
			if o.GetFineId() != 0 {
				fine = render.IDName(o.GetFineId())
			}
			t.Row(render.IDName(o.GetId()), o.GetReason(), render.LeaseName(o.GetLeaseId()), render.Moment(o.GetUnixMs()), evidence(o.GetEvidence()), fine)
		}
		return t.Write(w)
	})
	if err == nil && resp.GetMore() && len(resp.GetOffences()) > 0 {
		err = in.Incomplete("there are more offences: --after %d shows them", resp.GetOffences()[len(resp.GetOffences())-1].GetId())
	}
	return err
}
