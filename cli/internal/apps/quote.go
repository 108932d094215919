package apps

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/batch"
	"github.com/joulecloud/joule/cli/internal/events"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/nomad"
)

// readMaxHourly returns the value of --max-hourly as a job has it; "" asks for the default.
func readMaxHourly(in *frame.Invocation) (string, error) {
	text := strings.TrimSpace(in.CLI.String("max-hourly"))
	if text == "" || strings.EqualFold(text, nomad.NoPriceCap) {
		return strings.ToLower(text), nil
	}
	nusd, err := money.ParsePositive(money.USD, "--max-hourly", text)
	if err != nil {
		return "", frame.Invalidf("--max-hourly none removes the cap", "%v", err)
	}
	return money.Number(money.USD, nusd), nil
}

// isAmount reports whether a result of readMaxHourly is a cap that the customer typed.
func isAmount(maxHourly string) bool { return maxHourly != "" && maxHourly != nomad.NoPriceCap }

// quoteRun asks the servers what a run would cost, shows that, and derives the default price cap from it.
func quoteRun(in *frame.Invocation, o *frame.JobOptions) error {
	o.StrictCap = isAmount(o.MaxHourly) // before the default takes its place
	quote, err := estimateRun(in, o.JobSpec)
	if err != nil || quote == nil {
		return err
	}
	if quote.MaxHourlyNusd == 0 && !in.CLI.IsSet("cpu") { // no host could take it, even an empty one
		quote = reserveLess(in, o, quote)
	}
	if !o.Detach {
		describeFit(in, o, quote)
	}
	if err := app.CheckLocated(quote, o.Location); err != nil {
		return err
	}
	if len(quote.Ranking) > 0 {
		emitPrice(in, quote.Ranking[0])
	}
	for _, host := range quote.Ranking {
		o.Cheapest = append(o.Cheapest, host.Host)
	}
	if o.MaxHourly != "" || len(o.MaxPrice) > 0 || quote.MaxHourlyNusd == 0 {
		return nil
	}
	o.MaxHourly = money.Number(money.USD, quote.MaxHourlyNusd)
	if o.Detach {
		return nil // scripts take all its output as the job's name
	}
	price := ""
	if len(quote.Ranking) > 0 {
		price = fmt.Sprintf("about %s USD an hour when busy, ", render.RoundedUp(float64(quote.Ranking[0].PriceNusdPerHour)))
	}
	_, _ = fmt.Fprintf(in.Deps.Err, "price: %scapped at %s (--max-hourly)\n", price, render.RoundedUp(float64(quote.MaxHourlyNusd)))
	return nil
}

func emitPrice(in *frame.Invocation, best *joulev1.HostCost) {
	in.Events.Emit(events.Price, events.Fields{"nusd_per_hour": best.PriceNusdPerHour})
}

func estimateRun(in *frame.Invocation, run frame.JobSpec) (*joulev1.GroupEstimate, error) {
	spec := batch.Spec(run)
	resp, err := frame.Call(in, frame.Client.EstimateJob, &joulev1.EstimateJobRequest{NomadJob: app.Outline(spec.Job())})
	if err != nil || len(resp.Groups) == 0 {
		return nil, err
	}
	return resp.Groups[0], nil
}

// reserveLess gives up the default CPU if that is all that keeps the run from the hosts. It returns the run's quote.
func reserveLess(in *frame.Invocation, o *frame.JobOptions, quote *joulev1.GroupEstimate) *joulev1.GroupEstimate {
	smaller := o.JobSpec
	smaller.CPU = 100
	other, err := estimateRun(in, smaller)
	if err != nil || other.GetMaxHourlyNusd() == 0 {
		return quote
	}
	o.CPU = smaller.CPU
	return other
}

// describeFit says what the image needs, how many hosts have that, and how long the best one will make the run wait.
func describeFit(in *frame.Invocation, o *frame.JobOptions, quote *joulev1.GroupEstimate) {
	const largeBytes = 100e6
	var needs []string
	if version := cmp.Or(o.Requires.CUDA, o.Requires.ImageCUDA); o.GPUs > 0 && version != "" && version != nomad.AnyCUDA {
		needs = append(needs, "CUDA "+version)
	}
	if o.ImageBytes >= largeBytes {
		needs = append(needs, fmt.Sprintf("%.1f GB of image", float64(o.ImageBytes)/1e9))
	}
	if len(needs) > 0 && quote.AllHosts > 0 {
		text := fmt.Sprintf("needs %s: %d of %s fit", strings.Join(needs, ", "), quote.Hosts, render.Count(int(quote.AllHosts), "host"))
		if len(quote.Ranking) > 0 {
			text += "; " + describeBest(quote.Ranking[0])
		}
		_, _ = fmt.Fprintln(in.Deps.Err, output.Clean(text))
	}
	if len(quote.Ranking) > 0 && quote.Ranking[0].Demoted != "" && (o.TimeLimit > 0 || o.GPUs > 0) {
		in.Hint("only demoted hosts have room. The best is %s, but %s", quote.Ranking[0].Host, quote.Ranking[0].Demoted)
	}
}

func describeBest(best *joulev1.HostCost) string {
	text := fmt.Sprintf("%s at %s USD an hour", best.Host, render.RoundedUp(float64(best.PriceNusdPerHour)))
	switch {
	case best.HasImage:
		text += " has the image"
	case best.WaitSeconds > 0:
		text += " downloads it in about " + durations.Rough(time.Duration(best.WaitSeconds)*time.Second)
	}
	return text
}
