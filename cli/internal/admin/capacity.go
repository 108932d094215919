package admin

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func capacityCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "capacity", Usage: "show total and free capacity, each customer's use, and work that waits",
		Description: "Grouped by class and supplier, as Nomad counts it: reserved cores count as taken even when they are idle.",
		Run:         showCapacity,
	})
}

func showCapacity(in *frame.Invocation) error {
	resp, err := frame.Call(in, frame.Client.GetCapacity, &joulev1.GetCapacityRequest{})
	if err != nil {
		return err
	}
	err = in.Result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "CLASS"}, output.Column{Title: "SUPPLIER"}, output.Column{Title: "HOSTS", Align: output.Right}, output.Column{Title: "CLOSED", Align: output.Right},
			output.Column{Title: "OF"}, output.Column{Title: "TOTAL", Align: output.Right}, output.Column{Title: "USED", Align: output.Right},
			output.Column{Title: "STANDBY", Align: output.Right}, output.Column{Title: "FREE", Align: output.Right})
		for _, h := range resp.GetHosts() {
			first := []string{h.GetClass(), h.GetSupplier(), fmt.Sprint(h.GetHosts()), fmt.Sprint(h.GetClosed())}
			for _, of := range []struct {
				name string
				show func(*joulev1.Resources) string
			}{
				{"cores", func(r *joulev1.Resources) string {
					return strconv.FormatFloat(float64(r.GetMilliCores())/1000, 'f', -1, 64)
				}},
				{"memory", func(r *joulev1.Resources) string { return fmt.Sprintf("%.1f GiB", float64(r.GetMemoryMib())/1024) }},
				{"GPUs", func(r *joulev1.Resources) string { return fmt.Sprint(r.GetGpus()) }},
			} {
				if of.name == "GPUs" && h.GetTotal().GetGpus() == 0 {
					continue
				}
				t.Row(append(first, of.name, of.show(h.GetTotal()), of.show(h.GetUsed()), of.show(h.GetStandby()), of.show(h.GetFree()))...)
				first = []string{"", "", "", ""}
			}
		}
		if err := errors.Join(t.Write(w), writeCustomerUse(w, resp.GetCustomers())); err != nil || len(resp.GetUnplaced()) == 0 {
			return err
		}
		if _, err := fmt.Fprintln(w); err != nil {
			return err
		}
		t = output.NewTable(output.Column{Title: "WAITS FOR A HOST"}, output.Column{Title: "NAMESPACE"}, output.Column{Title: "TASKS", Align: output.Right}, output.Column{Title: "WHY"})
		for _, u := range resp.GetUnplaced() {
			t.Row(u.GetJob()+"."+u.GetGroup(), u.GetNamespace(), fmt.Sprint(u.GetCount()), u.GetWhy())
		}
		return t.Write(w)
	})
	if err == nil && resp.GetMore() {
		err = in.Incomplete("more work waits for a host: `nomad eval list -namespace '*' -status blocked` shows all")
	}
	return err
}

func writeCustomerUse(w io.Writer, uses []*joulev1.CustomerUse) error {
	if len(uses) == 0 {
		return nil
	}
	t := render.ReportTable([]string{"customer"}, "TASKS", "MHZ", "GIB", "GPUS", "WAITING RUNS", "LONGEST WAIT")
	for _, use := range uses {
		longest := "-"
		if use.WaitingRuns > 0 {
			longest = durations.Rough(time.Duration(use.LongestWaitMs) * time.Millisecond)
		}
		t.Row(use.Customer, fmt.Sprint(use.Tasks), fmt.Sprint(use.CpuMhz), fmt.Sprintf("%.1f", float64(use.MemoryMib)/1024), fmt.Sprint(use.Gpus), fmt.Sprint(use.WaitingRuns), longest)
	}
	_, _ = fmt.Fprintln(w) // the table's write fails too
	return t.Write(w)
}
