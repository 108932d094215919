package billing

import (
	"fmt"
	"io"
	"math"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func leaseCommand(b *frame.Builder) *cli.Command {
	return frame.Group("lease", "inspect and manage leases: one task on one host at fixed prices",
		b.Command(frame.Leaf{
			Name: "list", Usage: "list leases, oldest first",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "customer", Usage: "only for the customer with this `NAME`"},
				&cli.StringFlag{Name: "supplier", Usage: "only for the supplier with this `NAME`"},
				&cli.StringFlag{Name: "host", Usage: "only on the host with this `NAME`"},
				&cli.BoolFlag{Name: "open", Usage: "only open leases", DisableDefaultText: true},
				&cli.StringFlag{Name: "after", Value: "0", Usage: "only leases with a larger `NUMBER`"},
				&cli.StringFlag{Name: "limit", Value: "1000", Usage: "at most this `NUMBER` of leases, up to 10000"},
			},
			NotFound: frame.HintAccounts + ", `joule host list` every host", Run: listLeases,
		}),
		b.Command(frame.Leaf{
			Name: "explain", Usage: "show how a lease's charge was calculated", Args: []string{"LEASE"},
			Description: "Example: joule lease explain L12",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "after", Value: "0", Usage: "only journal entries after the one with this sequence `NUMBER`"},
				&cli.StringFlag{Name: "limit", Value: "1000", Usage: "at most this `NUMBER` of journal entries, up to 10000"},
			},
			NotFound: frame.HintLeases, Run: explainLease,
		}),
		b.Command(frame.Leaf{
			Name: "top-up", Usage: "raise a lease's hold from its customer's balance", Args: []string{"LEASE"}, Changing: true,
			Description: "Example: joule lease top-up L12 --slices 10",
			Flags:       []cli.Flag{&cli.StringFlag{Name: "slices", Usage: "`NUMBER` of slices (hold periods) that the hold should cover (required)"}},
			NotFound:    frame.HintLeases, Insufficient: frame.HintDeposit, Run: topUpLease,
		}),
		b.Command(frame.Leaf{
			Name: "close", Usage: "close a lease at its last known usage and release its hold", Args: []string{"LEASE"}, Changing: true,
			Description: "The task is stopped. Example: joule lease close L12 --yes",
			Flags:       []cli.Flag{&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "confirm closing the lease (required)", DisableDefaultText: true}},
			NotFound:    frame.HintLeases, Run: closeLease,
		}),
		reportLeaseCommand(b))
}

// parsePage returns the values of --after and --limit.
func parsePage(in *frame.Invocation) (after, limit uint64, err error) {
	after, err = frame.ParseUint("--after", in.CLI.String("after"), 0, math.MaxInt64)
	if err != nil {
		return 0, 0, err
	}
	limit, err = frame.ParseUint("--limit", in.CLI.String("limit"), 1, frame.PageMax)
	return after, limit, err
}

func listLeases(in *frame.Invocation) error {
	after, limit, err := parsePage(in)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ListLeases, &joulev1.ListLeasesRequest{
		Customer: in.CLI.String("customer"), Supplier: in.CLI.String("supplier"), Host: in.CLI.String("host"),
		OpenOnly: in.CLI.Bool("open"), PageSize: uint32(limit), AfterId: after})
	if err != nil {
		return err
	}
	err = in.Result(resp, 0, func(w io.Writer) error { return leaseTable(resp.GetLeases()).Write(w) })
	if err == nil && resp.GetMore() && len(resp.GetLeases()) > 0 {
		err = in.Incomplete("there are more leases: --after %d shows them", resp.GetLeases()[len(resp.GetLeases())-1].GetId())
	}
	return err
}

func leaseTable(leases []*joulev1.Lease) *output.Table {
	t := output.NewTable(output.Column{Title: "LEASE"}, output.Column{Title: "STATE"}, output.Column{Title: "CUSTOMER"},
		output.Column{Title: "JOB/GROUP/TASK"}, output.Column{Title: "HOST"}, output.Column{Title: "SUPPLIER"},
		output.Column{Title: "OPENED"}, output.Column{Title: "WALL MS", Align: output.Right},
		output.Column{Title: "CPU MS", Align: output.Right}, output.Column{Title: "CHARGED USD", Align: output.Point},
		output.Column{Title: "PAID JOULE", Align: output.Point})
	for _, l := range leases {
		t.Row(render.LeaseName(l.GetId()), state(l), l.GetCustomer(), taskName(l), l.GetHost(), l.GetSupplier(),
			render.Moment(l.GetOpenedUnixMs()), fmt.Sprint(l.GetBilled().GetWallMs()), fmt.Sprint(l.GetBilled().GetCpuMs()),
			render.USDNumber(l.GetChargedNusd()), render.JouleNumber(l.GetPaidNj()))
	}
	return t
}

func state(l *joulev1.Lease) string {
	if l.GetReason() == "" {
		return l.GetState()
	}
	return l.GetState() + ": " + l.GetReason()
}

func taskName(l *joulev1.Lease) string { return l.GetJob() + "/" + l.GetGroup() + "/" + l.GetTask() }

func topUpLease(in *frame.Invocation) error {
	id, err := in.LeaseArg(0)
	if err != nil {
		return err
	}
	text, err := in.Required("slices")
	if err != nil {
		return err
	}
	slices, err := frame.ParseUint("--slices", text, 1, frame.Uint32Max)
	if err != nil {
		return err
	}
	// The answer is in the currency that the lease is paid in, which it doesn't
	// name; asking before the change leaves no doubt about what happened.
	found, err := frame.Call(in, frame.Client.ListLeases, &joulev1.ListLeasesRequest{AfterId: id - 1, PageSize: 1})
	if err != nil {
		return err
	}
	if len(found.GetLeases()) == 0 || found.GetLeases()[0].GetId() != id {
		return frame.Failf(frame.ExitNotFound, frame.HintLeases, "no lease %s", render.LeaseName(id))
	}
	currency := render.PayIn(found.GetLeases()[0])
	resp, err := frame.Call(in, frame.Client.TopUpLease, &joulev1.TopUpLeaseRequest{
		Key: in.IdempotencyKey(), LeaseId: id, Slices: uint32(slices)})
	if err != nil {
		return err
	}
	return in.Done(resp, currency, "lease %s holds %s", render.LeaseName(id), render.Amount(currency, resp.GetHold()))
}

func closeLease(in *frame.Invocation) error {
	id, err := in.LeaseArg(0)
	if err != nil {
		return err
	}
	if !in.CLI.Bool("yes") {
		return frame.Invalidf(fmt.Sprintf("joule lease close %s --yes", render.LeaseName(id)),
			"--yes: missing; closing %s stops its task", render.LeaseName(id))
	}
	resp, err := frame.Call(in, frame.Client.CloseLease, &joulev1.CloseLeaseRequest{Key: in.IdempotencyKey(), LeaseId: id})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "lease %s closed", render.LeaseName(id))
}
