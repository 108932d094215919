package apps

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const hintServices = "`joule service list` lists the services"

func serviceCommand(b *frame.Builder) *cli.Command {
	customer := &cli.StringFlag{Name: "customer", Usage: "only for the customer with this `NAME`"}
	return frame.Group("service", "inspect services and their addresses",
		b.Command(frame.Leaf{Name: "list", Usage: "list services and their gateway traffic", Flags: []cli.Flag{customer}, Run: listServices}),
		b.Command(frame.Leaf{
			Name: "status", Usage: "show a service's addresses and the tasks that serve it", Args: []string{"JOB[.GROUP]"},
			Description: "Example: joule service status llm.serve", Flags: []cli.Flag{customer}, NotFound: hintServices, Run: serviceStatus,
		}))
}

// serviceAddresses returns a service's host names: those below each gateway's domain, then
// its own.
func serviceAddresses(s *joulev1.Service, domains []string) []string {
	if s.GetPrivate() {
		return []string{s.PrivateName()}
	}
	var out []string
	for _, d := range domains {
		out = append(out, s.GetAddress()+"."+d)
		if s.GetFlatAddress() != "" {
			out = append(out, s.GetFlatAddress()+"."+d)
		}
	}
	if len(out) == 0 {
		out = []string{s.GetAddress()}
	}
	return append(out, s.GetNames()...)
}

func runningSlots(s *joulev1.Service) (n int) {
	for _, at := range s.GetSlots() {
		if at.GetState() == joulev1.SlotState_SLOT_STATE_RUNNING {
			n++
		}
	}
	return n
}

func listServices(in *frame.Invocation) error {
	resp, err := frame.Call(in, frame.Client.ListServices, &joulev1.ListServicesRequest{Customer: in.CLI.String("customer")})
	if err != nil {
		return err
	}
	return in.Result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "SERVICE"}, output.Column{Title: "CUSTOMER"}, output.Column{Title: "ADDRESS"},
			output.Column{Title: "RUNNING", Align: output.Right}, output.Column{Title: "IN FLIGHT", Align: output.Right}, output.Column{Title: "WAITING", Align: output.Right},
			output.Column{Title: "REQUESTS", Align: output.Right}, output.Column{Title: "REPEATS", Align: output.Right}, output.Column{Title: "FAILED", Align: output.Right})
		for _, v := range resp.GetServices() {
			s, l := v.GetService(), v.GetLoad()
			t.Row(s.GetJob()+"."+s.GetGroup(), s.GetCustomer(), serviceAddresses(s, resp.GetDomains())[0], fmt.Sprint(runningSlots(s)), fmt.Sprint(l.GetInFlight()), fmt.Sprint(l.GetWaiting()),
				fmt.Sprint(l.GetRequests()), fmt.Sprint(l.GetRepeats()), fmt.Sprint(l.GetFailures()))
		}
		if err := t.Write(w); err != nil || len(resp.GetDomains()) > 0 {
			return err
		}
		_, err := fmt.Fprintln(w, "\nno gateway is connected, so users can't reach them (joule gateway)")
		return err
	})
}

var slotStates = map[joulev1.SlotState]string{
	joulev1.SlotState_SLOT_STATE_UNSPECIFIED: "unknown",
	joulev1.SlotState_SLOT_STATE_WAITING:     "getting ready",
	joulev1.SlotState_SLOT_STATE_RUNNING:     "running",
	joulev1.SlotState_SLOT_STATE_LATE:        "late",
}

func serviceStatus(in *frame.Invocation) error {
	arg := in.Arg(0)
	resp, err := frame.Call(in, frame.Client.ListServices, &joulev1.ListServicesRequest{Customer: in.CustomerFilter()})
	if err != nil {
		return err
	}
	resp.Services = slices.DeleteFunc(resp.GetServices(), func(v *joulev1.ServiceStatus) bool {
		s := v.GetService()
		return arg != s.GetJob() && arg != s.GetJob()+"."+s.GetGroup()
	})
	if len(resp.GetServices()) == 0 {
		return frame.Failf(frame.ExitNotFound, hintServices, "no service %q", frame.Short(arg))
	}
	return in.Result(resp, 0, func(w io.Writer) error {
		for i, v := range resp.GetServices() {
			if i > 0 {
				if _, err := fmt.Fprintln(w); err != nil {
					return err
				}
			}
			if err := writeService(w, v, resp.GetDomains()); err != nil {
				return err
			}
		}
		return nil
	})
}

func writeService(w io.Writer, v *joulev1.ServiceStatus, domains []string) error {
	s, l := v.GetService(), v.GetLoad()
	repeated := "idempotent requests"
	if s.GetRetryAll() {
		repeated = "all"
	} else if s.GetRetryNever() {
		repeated = "none"
	}
	sockets := ""
	if n := l.GetWebsockets(); n > 0 {
		sockets = ", " + render.Count(uint64(n), "WebSocket")
	}
	load := fmt.Sprintf("%s, %s; %d in flight, %d waiting%s; retried elsewhere: %s", render.Count(l.GetRequests(), "request"), render.Count(l.GetRepeats(), "repeat"), l.GetInFlight(), l.GetWaiting(), sockets, repeated)
	if s.GetTcp() {
		load = fmt.Sprintf("%s; %d open from outside, %d from tasks, %d waiting", render.Count(l.GetRequests(), "TCP connection"), l.GetWebsockets(), l.GetInFlight(), l.GetWaiting())
	}
	if _, err := fmt.Fprintf(w, "%s of %s: %s\n%s\n\n", output.Clean(s.GetJob()+"."+s.GetGroup()), output.Clean(s.GetCustomer()),
		output.Clean(strings.Join(serviceAddresses(s, domains), ", ")), load); err != nil {
		return err
	}
	t := output.NewTable(output.Column{Title: "SLOT", Align: output.Right}, output.Column{Title: "LEASE"}, output.Column{Title: "HOST"}, output.Column{Title: "STATE"},
		output.Column{Title: "IN FLIGHT", Align: output.Right}, output.Column{Title: "OF AT MOST", Align: output.Right})
	for _, at := range s.GetSlots() {
		busy := uint32(0)
		for _, sl := range l.GetSlots() {
			if sl.GetLeaseId() == at.GetLeaseId() {
				busy = sl.GetInFlight()
			}
		}
		t.Row(fmt.Sprint(at.GetSlot()), render.LeaseName(at.GetLeaseId()), at.GetHost(), slotStates[at.GetState()], fmt.Sprint(busy), fmt.Sprint(s.GetMaxConcurrency()))
	}
	if err := t.Write(w); err != nil || len(l.GetCallers()) == 0 {
		return err
	}
	if _, err := fmt.Fprintf(w, "\nby its private name, %s:\n", output.Clean(s.PrivateName())); err != nil {
		return err
	}
	t = output.NewTable(output.Column{Title: "FROM"}, output.Column{Title: "CONNECTIONS", Align: output.Right},
		output.Column{Title: "SENT", Align: output.Right}, output.Column{Title: "RECEIVED", Align: output.Right})
	for _, c := range l.GetCallers() {
		t.Row(c.GetName(), fmt.Sprint(c.GetConnections()), render.BytesShown(c.GetInBytes()), render.BytesShown(c.GetOutBytes()))
	}
	return t.Write(w)
}
