package hosts

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func locationCommands(b *frame.Builder) []*cli.Command {
	return []*cli.Command{
		b.Command(frame.Leaf{
			Name: "country", Usage: "declare which country a host is in", Args: []string{"NAME", "COUNTRY"}, Changing: true,
			Description: "COUNTRY is a code of ISO 3166-1, or none. A false declaration is a breach that can be fined. Example: joule host country dc-1 DE",
			Flags:       []cli.Flag{frame.SwitchFlag("overrule", "forget the measurements that refuted the host's countries (operators only)")},
			NotFound:    frame.HintHosts, Run: setCountry,
		}),
		b.Command(frame.Leaf{Name: "locations", Usage: "list hosts' declared countries and measured round trips to the gateways", Run: listLocations}),
	}
}

func setCountry(in *frame.Invocation) error {
	country := in.Arg(1)
	if strings.EqualFold(country, "none") {
		country = ""
	}
	resp, err := frame.Call(in, frame.Client.SetCountry, &joulev1.SetCountryRequest{Key: in.IdempotencyKey(), Host: in.Arg(0), Country: country, Overrule: in.CLI.Bool("overrule")})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "host %s is declared to be in %s", in.Arg(0), cmp.Or(resp.GetCountry(), "no particular country"))
}

func listLocations(in *frame.Invocation) error {
	resp, err := hosts(in)
	if err != nil {
		return err
	}
	return in.Result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "HOST"}, output.Column{Title: "SUPPLIER"}, output.Column{Title: "ROUND TRIPS"}, output.Column{Title: "COUNTRY"})
		for _, h := range resp.GetHosts() {
			var roundTrips []string
			for _, r := range h.GetLocation().GetRoundTrips() {
				roundTrips = append(roundTrips, fmt.Sprintf("%s %d ms", r.Gateway, r.RoundTripMs))
			}
			country := cmp.Or(h.GetLocation().GetCountry(), "-")
			if why := h.GetLocation().GetRefuted(); why != "" {
				country += ", refuted: " + why
			}
			t.Row(h.Name, h.Supplier, cmp.Or(strings.Join(roundTrips, ", "), "not measured"), country)
		}
		return t.Write(w)
	})
}

// writeNearness shows what a task costs near each gateway.
func writeNearness(w io.Writer, gateways []*joulev1.Nearness) error {
	if len(gateways) == 0 {
		return nil
	}
	_, _ = fmt.Fprintln(w, "\nThe best host near each gateway:")
	columns := []output.Column{{Title: "GATEWAY"}}
	for _, title := range []string{"WITHIN", "HOSTS", "ROUND TRIP", "USD/H", "ANYWHERE USD/H"} {
		columns = append(columns, output.Column{Title: title, Align: output.Right})
	}
	t := output.NewTable(columns...)
	for _, n := range gateways {
		t.Row(n.Gateway, fmt.Sprint(n.WithinMs, " ms"), fmt.Sprint(n.Hosts), fmt.Sprint(n.RoundTripMs, " ms"), render.Hourly(n.NusdPerHour), render.Hourly(n.AnywhereNusdPerHour))
	}
	return t.Write(w)
}
