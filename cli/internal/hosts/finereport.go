package hosts

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// This file has the commands for the fines that customers' reports open.

func evidenceCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "evidence", Usage: "show the program and the attested answers of a customer's report", Args: []string{"NUMBER"},
		Description: "Example: joule fine evidence 3 --save case-3",
		Flags:       []cli.Flag{&cli.StringFlag{Name: "save", Usage: "write the requests and answers into this `DIRECTORY`, to repeat them"}},
		NotFound:    hintFines, Run: showEvidence,
	})
}

// reportOf returns a fine that is a report in one of the states.
func reportOf(in *frame.Invocation, id uint32, states ...string) (*joulev1.Fine, error) {
	resp, err := frame.Call(in, frame.Client.GetFine, &joulev1.GetFineRequest{FineId: id})
	if err != nil {
		return nil, err
	}
	fine := resp.GetFine()
	for _, state := range states {
		if fine.GetClaim() != "" && fine.GetState() == state {
			return fine, nil
		}
	}
	return nil, frame.Invalidf(fmt.Sprintf("`joule fine show %d` shows it", id), "fine %d is %s, and not an undecided report", id, fine.GetState())
}

func upholdReport(in *frame.Invocation, id uint32) (*joulev1.Fine, error) {
	why, err := in.Required("why")
	if err != nil {
		return nil, err
	}
	report, err := reportOf(in, id, "reported", "proposed") // the ledger tells a repeat from a second operator
	if err != nil {
		return nil, err
	}
	resp, err := frame.Call(in, frame.Client.ProposeFine, &joulev1.ProposeFineRequest{Key: in.IdempotencyKey(), Case: report.GetCase(), Why: why})
	return resp.GetFine(), err
}

func answerReport(in *frame.Invocation, id uint32) (*joulev1.Fine, error) {
	why, err := in.Required("why")
	if err != nil {
		return nil, err
	}
	report, err := reportOf(in, id, "reported", "proposed") // later, the same call would use up the appeal
	if err != nil {
		return nil, err
	}
	resp, err := frame.Call(in, frame.Client.AppealFine, &joulev1.AppealFineRequest{
		Key: in.IdempotencyKey(), FineId: id, Supplier: report.GetPlan().GetSupplier(), Why: why})
	return resp.GetFine(), err
}

// briefPlanFields is planFields for a plan without the supplier's amounts.
func briefPlanFields(f *output.Fields, p *joulev1.FinePlan) {
	f.Add("supplier", "%s", p.GetSupplier())
	f.Add("reason", "%s", p.GetReason())
	f.Add("lease", "%s of %s", render.LeaseName(p.GetLeaseId()), p.GetCustomer())
	if p.GetRemedyNj() > 0 {
		f.Add("refund", "%s, once the fine is final", render.Amount(render.Joule, p.GetRemedyNj()))
	}
}

// reportFields adds what the customer and the supplier have said of a report.
func reportFields(f *output.Fields, fine *joulev1.Fine) {
	if fine.GetClaim() == "" {
		return
	}
	f.Add("reported", "by %s: %s", fine.GetPlan().GetCustomer(), fine.GetClaim())
	if fine.GetAnswer() != "" {
		f.Add("answer", "by %s: %s", fine.GetPlan().GetSupplier(), fine.GetAnswer())
	}
	if fine.GetHoldsEarnings() {
		f.Add("held", "the lease's earnings, until operators decide")
	}
}

func showEvidence(in *frame.Invocation) error {
	id, err := in.NumberArg(0)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.GetReportEvidence, &joulev1.GetReportEvidenceRequest{FineId: id})
	if err != nil {
		return err
	}
	evidence := resp.GetEvidence()
	if dir := in.CLI.String("save"); dir != "" {
		if err := saveBodies(dir, evidence.GetAnswers()); err != nil {
			return fmt.Errorf("--save: %w", err)
		}
	}
	return in.Result(evidence, 0, func(w io.Writer) error { return evidenceFields(evidence).Write(w) })
}

func evidenceFields(evidence *joulev1.ReportEvidence) *output.Fields {
	f := &output.Fields{}
	if evidence.GetImage() == "" && len(evidence.GetCommand()) == 0 {
		f.Add("program", "unknown: Nomad no longer had the task when it was reported")
	} else {
		f.Add("image", "%q", evidence.GetImage())
		f.Add("command", "%s", strings.Trim(fmt.Sprintf("%q", evidence.GetCommand()), "[]"))
	}
	if len(evidence.GetAnswers()) == 0 {
		f.Add("answers", "none: the report rests on the customer's word")
	}
	for i, answer := range evidence.GetAnswers() {
		a := answer.GetAttested()
		f.Add(fmt.Sprint("answer ", i+1), "status %d for %q, attested by a gateway", a.GetStatus(), a.GetMethod()+" "+a.GetUri())
		f.Add("  request", "%s", joulev1.DescribeBody(answer.Request, a.GetRequestSha256()))
		f.Add("  response", "%s", joulev1.DescribeBody(answer.Response, a.GetResponseSha256()))
		if answer.Expected != nil {
			f.Add("  expected", "%s, on the customer's word", joulev1.DescribeBody(answer.Expected, nil))
		}
	}
	return f
}

// saveBodies writes 1.request, 1.response, 1.expected, and so on. It leaves out what the evidence lacks.
func saveBodies(dir string, answers []*joulev1.CheckedAnswer) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for i, answer := range answers {
		for name, body := range map[string][]byte{"request": answer.Request, "response": answer.Response, "expected": answer.Expected} {
			if body == nil {
				continue
			}
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%d.%s", i+1, name)), body, 0o600); err != nil {
				return err
			}
		}
	}
	return nil
}
