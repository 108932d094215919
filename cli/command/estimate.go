package command

import (
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

func (b *builder) estimate() *cli.Command {
	return b.command(leaf{name: "estimate", usage: "say what a job file would cost on the hosts that fit now", args: []string{"FILE"}, run: estimate,
		description: "Each task counts as using the processor time that it reserves. Traffic and disk are left out. A month is 730 hours. Nomad reads the file: see joule deploy.",
		flags:       []cli.Flag{repeatedFlag("var", "a variable of the file, `NAME=VALUE`; may be repeated"), customerFlag()}})
}

// roundedUp writes nUSD as USD in cents, and small amounts with two more digits.
func roundedUp(nusd float64) string {
	if nusd > 0 && nusd < 1e8 {
		return fmt.Sprintf("%.4f", math.Ceil(nusd/1e5)/1e4)
	}
	return fmt.Sprintf("%.2f", math.Ceil(nusd/1e7)/1e2)
}

func hourAndMonth(nusdPerHour int64) string {
	const hoursOfMonth = 365 * 24 / 12
	return fmt.Sprintf("%s USD an hour, %s a month", roundedUp(float64(nusdPerHour)), roundedUp(float64(nusdPerHour)*hoursOfMonth))
}

func estimate(in *invocation) error {
	hcl, err := textfile.ReadConfig(in.arg(0), textfile.ConfigMax)
	if err != nil {
		return Invalid(err)
	}
	variables := map[string]string{}
	for _, v := range in.repeated("var") {
		name, value, ok := strings.Cut(v, "=")
		variables[name] = value
		if !ok || !labelPattern.MatchString(name) {
			return invalid("", "--var: must be NAME=VALUE (got %q)", short(v))
		}
	}
	c, err := in.customer()
	if err != nil {
		return err
	}
	nomad, err := app.Connect(c.Namespace, in.timeout)
	if err != nil {
		return err
	}
	defer nomad.Close()
	job, err := nomad.Outline(in.c.Context, hcl, variables)
	if err != nil {
		return fmt.Errorf("%s: %w", in.arg(0), err)
	}
	resp, err := call(in, Client.EstimateJob, &joulev1.EstimateJobRequest{NomadJob: job})
	if err != nil {
		return err
	}
	return in.result(resp, 0, func(w io.Writer) error { return estimateFields(resp.Groups).Write(w) })
}

func estimateFields(groups []*joulev1.GroupEstimate) *output.Fields {
	f, cheapest, median, whole := &output.Fields{}, int64(0), int64(0), true
	for _, g := range groups {
		f.Add("group", "%s: %d active, %d on standby; fits on %s", g.Group, g.Active, g.Standby, count(int(g.Hosts), "host"))
		if g.CheapestNusdPerHour == nil {
			f.Add("  no price", "there is room for %d of %d", g.Room, g.Active+g.Standby)
			whole = false
		} else {
			f.Add("  cheapest", "%s", hourAndMonth(*g.CheapestNusdPerHour))
			f.Add("  median", "%s", hourAndMonth(g.GetMedianNusdPerHour()))
		}
		if g.MaxCount > g.Active+g.Standby {
			f.Add("  may grow", "to %d tasks", g.MaxCount)
		}
		for _, why := range g.RuledOut {
			f.Add("  ruled out", "%s", why)
		}
		for _, constraint := range g.Unchecked {
			f.Add("  not checked", "%s", constraint)
		}
		cheapest, median = cheapest+g.GetCheapestNusdPerHour(), median+g.GetMedianNusdPerHour()
	}
	if whole && len(groups) > 1 {
		f.Add("all, cheapest", "%s", hourAndMonth(cheapest))
		f.Add("all, median", "%s", hourAndMonth(median))
	}
	return f
}
