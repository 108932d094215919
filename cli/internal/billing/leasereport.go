package billing

import (
	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

func reportLeaseCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "report", Usage: "report a lease whose results or usage were wrong", Args: []string{"LEASE"}, Changing: true,
		Description: "The lease's earnings are held until operators decide. Reports that they reject count against you. " +
			"Example: joule lease report L88 --why 'returned zeros' --evidence L88.json",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "why", Usage: "what was wrong, as a short `TEXT` for the supplier and the operators (required)"},
			&cli.StringFlag{Name: "evidence", Usage: "JSON `FILE` with answers that a gateway has attested"},
			&cli.StringFlag{Name: "customer", Usage: "`NAME` of the customer who pays for the lease (default: your own)"},
		},
		NotFound: frame.HintLeases, Run: reportLease,
	})
}

func reportLease(in *frame.Invocation) error {
	id, err := in.LeaseArg(0)
	if err != nil {
		return err
	}
	why, err := in.Required("why")
	if err != nil {
		return err
	}
	evidence, err := readEvidence(in.CLI.String("evidence"))
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ReportLease, &joulev1.ReportLeaseRequest{
		Key: in.IdempotencyKey(), LeaseId: id, Customer: in.CLI.String("customer"), Why: why, Evidence: evidence})
	if err != nil {
		return err
	}
	fine := resp.GetFine()
	held := "its earnings are held"
	if !fine.GetHoldsEarnings() {
		held = "nothing is held"
	}
	return in.Done(fine, 0, "lease %s is reported as fine %d, and %s. Operators decide by %s: `joule fine show %[2]d`",
		render.LeaseName(id), fine.GetId(), held, render.Moment(fine.GetEndsUnixMs()))
}

// readEvidence returns nil if path is "".
func readEvidence(path string) (*joulev1.LeaseEvidence, error) {
	if path == "" {
		return nil, nil
	}
	text, err := textfile.Read(path)
	if err != nil {
		return nil, frame.Invalidf("", "--evidence: %v", err)
	}
	evidence := new(joulev1.LeaseEvidence)
	if err := protojson.Unmarshal(text, evidence); err != nil {
		return nil, frame.Invalidf(`the form is {"answers": [{"attestation": "…", "request": "BASE64", "response": "BASE64", "expected": "BASE64"}]}`,
			"--evidence: %s: %v", path, err)
	}
	return evidence, nil
}
