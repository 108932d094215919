package apps

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const hintPools = "`joule pool list` lists the pools"

func poolCommand(b *frame.Builder) *cli.Command {
	customer := &cli.StringFlag{Name: "customer", Usage: "only for the customer with this `NAME`"}
	move := []cli.Flag{customer,
		&cli.StringFlag{Name: "slot", Usage: "`NUMBER` of the slot (default: the first that has a holder)"},
		&cli.StringFlag{Name: "to", Usage: "`LEASE` of the standby to promote (default: the best standby)"},
	}
	return frame.Group("pool", "manage failover pools and their standbys",
		b.Command(frame.Leaf{Name: "list", Usage: "list the pools that have open leases", Flags: []cli.Flag{customer}, Run: listPools}),
		b.Command(frame.Leaf{
			Name: "status", Usage: "show a pool's members and its failover history", Args: []string{"JOB[.GROUP]"},
			Description: "Example: joule pool status llm.serve", Flags: []cli.Flag{customer}, NotFound: hintPools, Run: poolStatus,
		}),
		b.Command(frame.Leaf{
			Name: "promote", Usage: "promote a standby to a slot", Args: []string{"JOB[.GROUP]"},
			Description: "The slot's current holder becomes a standby. Example: joule pool promote llm.serve --to L12", Flags: move, NotFound: hintPools,
			Run: func(in *frame.Invocation) error { return moveSlot(in, false) },
		}),
		b.Command(frame.Leaf{
			Name: "drill", Usage: "run and time a test failover of a slot", Args: []string{"JOB[.GROUP]"},
			Description: "A standby takes over the slot, and nobody is fined. A standby that fails to take over loses its lease. Example: joule pool drill llm.serve", Flags: move, NotFound: hintPools,
			Run: func(in *frame.Invocation) error { return moveSlot(in, true) },
		}))
}

// poolArg splits JOB.GROUP by matching it against the existing pools, since names may
// contain dots.
func poolArg(in *frame.Invocation) (job, group string, err error) {
	arg := in.Arg(0)
	resp, err := frame.Call(in, frame.Client.ListPools, &joulev1.ListPoolsRequest{Customer: in.CustomerFilter()})
	if err != nil {
		return "", "", err
	}
	for _, p := range resp.GetPools() {
		if arg == p.GetJob() || arg == p.GetJob()+"."+p.GetGroup() || arg == p.GetJob()+"/"+p.GetGroup() {
			if arg == p.GetJob() {
				return p.GetJob(), "", nil
			}
			return p.GetJob(), p.GetGroup(), nil
		}
	}
	return "", "", frame.Failf(frame.ExitNotFound, hintPools, "no pool %q has open leases", frame.Short(arg))
}

func listPools(in *frame.Invocation) error {
	resp, err := frame.Call(in, frame.Client.ListPools, &joulev1.ListPoolsRequest{Customer: in.CLI.String("customer")})
	if err != nil {
		return err
	}
	err = in.Result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "POOL"}, output.Column{Title: "CUSTOMER"}, output.Column{Title: "SLOTS", Align: output.Right},
			output.Column{Title: "HELD", Align: output.Right}, output.Column{Title: "STANDBYS", Align: output.Right}, output.Column{Title: "READY", Align: output.Right})
		for _, p := range resp.GetPools() {
			t.Row(p.GetJob()+"."+p.GetGroup(), p.GetCustomer(), fmt.Sprint(p.GetSlots()), fmt.Sprint(p.GetHeld()), fmt.Sprint(p.GetStandbys()), fmt.Sprint(p.GetReady()))
		}
		return t.Write(w)
	})
	if err == nil && resp.GetMore() {
		err = in.Incomplete("there are more pools: --customer NAME shows one customer's pools")
	}
	return err
}

func poolStatus(in *frame.Invocation) error {
	job, group, err := poolArg(in)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.GetPool, &joulev1.GetPoolRequest{Customer: in.CustomerFilter(), Job: job, Group: group})
	if err != nil {
		return err
	}
	return in.Result(resp, 0, func(w io.Writer) error {
		p := resp.GetPool()
		text := fmt.Sprintf("%s: %d of %s held, %d of %s ready\n", output.Clean(p.GetJob()+"."+p.GetGroup()),
			p.GetHeld(), render.Count(uint64(p.GetSlots()), "slot"), p.GetReady(), render.Count(uint64(p.GetStandbys()), "standby"))
		if s := resp.GetSize(); s != nil {
			text += fmt.Sprintf("autoscaling: %s\n", output.Clean(s.GetWhy()))
		}
		if resp.GetPriceNusdPerHour() > 0 {
			text += fmt.Sprintf("costs at most %s an hour, of which %s for standbys\n", render.Amount(render.USD, resp.GetPriceNusdPerHour()), render.Amount(render.USD, resp.GetStandbyPriceNusdPerHour()))
		}
		if _, err := fmt.Fprintln(w, text); err != nil {
			return err
		}
		t := output.NewTable(output.Column{Title: "LEASE"}, output.Column{Title: "STATE"}, output.Column{Title: "SLOT", Align: output.Right},
			output.Column{Title: "EPOCH", Align: output.Right}, output.Column{Title: "HOST"}, output.Column{Title: "SUPPLIER"},
			output.Column{Title: "LAST SEEN", Align: output.Right}, output.Column{Title: "SLOT LEASE", Align: output.Right})
		for _, m := range resp.GetMembers() {
			heard, term, slot, epoch := "never", "", "", ""
			if m.GetHeardMs() >= 0 {
				heard, term = fmt.Sprintf("%d ms ago", m.GetHeardMs()), fmt.Sprintf("%d ms", m.GetTermMs())
			}
			if m.GetSlot() > 0 {
				slot, epoch = fmt.Sprint(m.GetSlot()), fmt.Sprint(m.GetEpoch())
			}
			t.Row(render.LeaseName(m.GetLeaseId()), m.GetState(), slot, epoch, m.GetHost(), m.GetSupplier(), heard, term)
		}
		if err := t.Write(w); err != nil {
			return err
		}
		if err := writeMemberStatuses(w, resp.GetMembers()); err != nil || len(resp.GetMoves()) == 0 {
			return err
		}
		if _, err := fmt.Fprintln(w); err != nil {
			return err
		}
		return moveTable(resp.GetMoves()).Write(w)
	})
}

// writeMemberStatuses prints what the members' tasks say of themselves, if anything.
func writeMemberStatuses(w io.Writer, members []*joulev1.PoolMember) error {
	gap := "\n"
	for _, m := range members {
		if m.GetStatus() == "" {
			continue
		}
		if _, err := fmt.Fprintf(w, "%s%s: %s\n", gap, render.LeaseName(m.GetLeaseId()), output.Clean(m.GetStatus())); err != nil {
			return err
		}
		gap = ""
	}
	return nil
}

func moveTable(moves []*joulev1.SlotMove) *output.Table {
	t := output.NewTable(output.Column{Title: "MOVED"}, output.Column{Title: "SLOT", Align: output.Right}, output.Column{Title: "FROM"}, output.Column{Title: "TO"},
		output.Column{Title: "WHY"}, output.Column{Title: "FAULT"}, output.Column{Title: "TOOK", Align: output.Right})
	for _, m := range moves {
		from := "nobody"
		if m.GetFromLease() != 0 {
			from = render.LeaseName(m.GetFromLease())
		}
		t.Row(render.Moment(m.GetActivatedUs()/1000), fmt.Sprint(m.GetSlot()), from, render.LeaseName(m.GetToLease()), m.GetWhy(), m.GetFault(), moveDuration(m))
	}
	return t
}

// moveDuration formats how long a move left the slot without a running task, as the servers
// observed it.
func moveDuration(m *joulev1.SlotMove) string {
	began := m.GetLastBeatUs()
	if m.GetWhy() != "host silent" {
		began = max(m.GetSilentUs(), began)
	}
	if m.GetRunsUs() == 0 || began == 0 {
		return "not known"
	}
	return fmt.Sprintf("%d ms", (m.GetRunsUs()-began)/1000)
}

func moveSlot(in *frame.Invocation, drill bool) (err error) {
	var slot uint64
	if in.CLI.IsSet("slot") {
		slot, err = frame.ParseUint("--slot", in.CLI.String("slot"), 1, 256)
		if err != nil {
			return err
		}
	}
	req := &joulev1.MoveSlotRequest{Customer: in.CustomerFilter(), Slot: uint32(slot), Drill: drill}
	if to := in.CLI.String("to"); to != "" {
		if req.ToLease, err = frame.ParseUint("--to", strings.TrimLeft(to, "Ll"), 1, 1<<63-1); err != nil {
			return err
		}
	}
	if req.Job, req.Group, err = poolArg(in); err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.MoveSlot, req)
	if err != nil {
		return err
	}
	m := resp.GetMove()
	return in.Done(resp, 0, "slot %d of %s moved to %s, epoch %d: the takeover took %s", m.GetSlot(), in.Arg(0), render.LeaseName(m.GetToLease()), m.GetEpoch(), moveDuration(m))
}
