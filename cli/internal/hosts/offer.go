package hosts

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/money"
)

func offerFlags() (flags []cli.Flag) {
	for i, d := range dimension.Table {
		usage := "`USD` per hour and " + d.Item
		if d.Unit.Counter {
			usage = "`USD` per " + d.Item + " of " + d.Name
		}
		if i == dimension.GPU {
			usage += ", or by model: 'H100=1.80,RTX 4090=0.42'"
		}
		flags = append(flags, &cli.StringFlag{Name: d.Name, Usage: usage})
	}
	return append(flags, &cli.StringFlag{Name: "standby", Usage: "standby price, as a whole `PERCENT` of these prices, up to 100%"})
}

func offerCommand(b *frame.Builder) *cli.Command {
	return frame.Group("offer", "manage hosts' prices",
		b.Command(frame.Leaf{
			Name: "set", Usage: "set the prices of a host's future leases", Args: []string{"HOST"}, Changing: true,
			Description: "Omitted prices keep their values; in a host's first offer they are 0 (free). Example: joule offer set dc-1 --base 0.01 --cpu 0.04 --gpu 2.50 --memory 0.005",
			Flags:       append(offerFlags(), frame.YesFlag("don't ask before --gpu removes models' prices")),
			NotFound:    frame.HintHosts, Run: setOffer,
		}), suggestOfferCommand(b))
}

// offerFlagValues returns those of offerFlags that are given.
func offerFlagValues(in *frame.Invocation) map[string]string {
	values := map[string]string{}
	for _, flag := range offerFlags() {
		if name := flag.Names()[0]; in.CLI.IsSet(name) {
			values[name] = in.CLI.String(name)
		}
	}
	return values
}

// parseOffer reads the values of offerFlags into a request without key and host.
func parseOffer(values map[string]string) (_ *joulev1.SetOfferRequest, err error) {
	req := &joulev1.SetOfferRequest{Prices: &joulev1.Prices{}}
	for i, d := range dimension.Table {
		if text, given := values[d.Name]; i == dimension.GPU && strings.Contains(text, "=") {
			if err := parseGPUPrices(text, req); err != nil {
				return nil, err
			}
		} else if given {
			n, err := money.Parse(money.USD, "--"+d.Name, text)
			if err != nil {
				return nil, err
			}
			req.Prices.Set(i, n)
		}
	}
	if text, given := values["standby"]; given {
		req.StandbyPercent, err = percent("--standby", text)
	}
	return req, err
}

func setOffer(in *frame.Invocation) error {
	values := offerFlagValues(in)
	req, err := parseOffer(values)
	if err != nil {
		return err
	}
	req.Key, req.Host = in.IdempotencyKey(), in.Arg(0)
	if len(values) == 0 {
		return frame.Invalidf("joule offer set --help", "offer set: needs a price: --%s or --standby", strings.Join(dimension.Names(), ", --"))
	}
	offer, err := completeOffer(in, req)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.SetOffer, req)
	if err != nil {
		return err
	}
	if err := checkExtraPrices(in, req); err != nil {
		return err
	}
	if len(req.GetGpuPrices().GetModels()) > 0 && in.CLI.IsSet("gpu") {
		inspected, _ := frame.Call(in, frame.Client.InspectHosts, &joulev1.InspectHostsRequest{Host: req.Host}) // the offer stands without it
		if hosts := inspected.GetHosts(); len(hosts) == 1 {
			defer hintUnlistedCards(in, hosts[0])
		}
	}
	var parts []string
	for i, nusd := range offer {
		if i < dimension.Core || nusd != 0 || req.Prices.Has(i) {
			parts = append(parts, render.PriceText(i, nusd))
		}
	}
	standby := ""
	if req.StandbyPercent > 0 {
		standby = fmt.Sprintf("; on standby %d%% of it", req.StandbyPercent)
	}
	return in.Done(resp, 0, "offer of %s set: %s (USD per hour)%s%s", in.Arg(0), strings.Join(parts, ", "), gpuPricesText(req.GpuPrices), standby)
}

// completeOffer fills in what the command line leaves out from the host's current offer, and
// returns all prices of the new one. Extra prices stay out of the request: the server keeps them.
func completeOffer(in *frame.Invocation, req *joulev1.SetOfferRequest) (dimension.Prices, error) {
	offer := req.GetPrices().Vector()
	old, err := hostNamed(in, req.GetHost())
	if err != nil {
		return offer, err
	}
	for i, nusd := range old.GetOffer().Vector() {
		if in.CLI.IsSet(dimension.Table[i].Name) {
			continue
		}
		offer[i] = nusd
		if i < dimension.Core {
			req.Prices.Set(i, nusd)
		}
	}
	if !in.CLI.IsSet("gpu") {
		req.GpuPrices = old.GetGpuPrices()
	} else if req.GpuPrices == nil && old.GetGpuPrices() != nil {
		req.GpuPrices = &joulev1.GpuPrices{} // one price for all cards again
	}
	if !in.CLI.IsSet("standby") {
		req.StandbyPercent = old.GetStandbyPercent()
	}
	return offer, in.ConfirmWarnings(removedGPUPrices(old.GetGpuPrices(), req)...)
}

// checkExtraPrices reads an offer with extra prices or GPU models back, because an older server ignores
// them without an error.
func checkExtraPrices(in *frame.Invocation, req *joulev1.SetOfferRequest) error {
	byModel := len(req.GetGpuPrices().GetModels()) > 0
	if !byModel && req.GetPrices().FirstMissingIn(nil) == "" {
		return nil
	}
	host, err := hostNamed(in, req.GetHost())
	if err != nil {
		return err
	}
	if byModel && host.GetGpuPrices() == nil {
		return frame.Invalidf("", "--gpu: the server is too old for prices by model and has set the highest for every card: upgrade the servers")
	}
	if name := req.GetPrices().FirstMissingIn(host.GetOffer()); name != "" {
		return frame.Invalidf("", "--%s: the server is too old for this price and has set the offer without it: upgrade the servers", name)
	}
	return nil
}

// percent reads a whole percentage up to 100.
func percent(field, text string) (uint32, error) {
	ppm, err := money.ParsePPM(field, text)
	if err != nil {
		return 0, err
	}
	if ppm%10_000 != 0 {
		return 0, frame.Invalidf("", "%s: must be a whole percentage (got %q)", field, frame.Short(text))
	}
	return ppm / 10_000, nil
}
