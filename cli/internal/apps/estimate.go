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
	"github.com/joulecloud/joule/settlement/textfile"
)

func estimateCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{Name: "estimate", Usage: "estimate a job file's cost on the hosts that fit it now", Args: []string{"FILE"}, Run: estimate,
		Description: "The sums assume that each task uses its reserved CPU, and exclude traffic and disk. A month is 730 hours. " +
			"The ranking of hosts counts at least one busy core, 1 GiB of traffic an hour, and the disk.",
		Flags: []cli.Flag{repeatedFlag("var", "job file variable, as `NAME=VALUE`; may be repeated"), frame.CustomerFlag()}})
}

func estimate(in *frame.Invocation) error {
	hcl, err := textfile.ReadConfig(in.Arg(0), textfile.ConfigMax)
	if err != nil {
		return frame.Invalid(err)
	}
	variables := map[string]string{}
	for _, v := range repeated(in, "var") {
		name, value, ok := strings.Cut(v, "=")
		variables[name] = value
		if !ok || !labelPattern.MatchString(name) {
			return frame.Invalidf("", "--var: must be NAME=VALUE (got %q)", frame.Short(v))
		}
	}
	_, nomad, err := dialNomad(in)
	if err != nil {
		return err
	}
	defer nomad.Close()
	job, err := nomad.Outline(in.CLI.Context, hcl, variables)
	if err != nil {
		return fmt.Errorf("%s: %w", in.Arg(0), err)
	}
	resp, err := frame.Call(in, frame.Client.EstimateJob, &joulev1.EstimateJobRequest{NomadJob: job})
	if err != nil {
		return err
	}
	return in.Result(resp, 0, func(w io.Writer) error { return writeEstimate(w, resp.Groups) })
}

func writeEstimate(w io.Writer, groups []*joulev1.GroupEstimate) error {
	if err := estimateFields(groups).Write(w); err != nil {
		return err
	}
	for _, g := range groups {
		if len(g.Ranking) == 0 {
			continue
		}
		_, _ = fmt.Fprintf(w, "\nThe best hosts for one task of %s:\n", output.Clean(g.Group))
		if err := render.WriteRanking(w, g.Ranking); err != nil {
			return err
		}
	}
	return nil
}

func estimateFields(groups []*joulev1.GroupEstimate) *output.Fields {
	f, cheapest, median, whole := &output.Fields{}, int64(0), int64(0), true
	for _, g := range groups {
		f.Add("group", "%s: %d active, %d on standby; fits on %s", g.Group, g.Active, g.Standby, render.Count(int(g.Hosts), "host"))
		if g.CheapestNusdPerHour == nil {
			f.Add("  no price", "there is room for %d of %d", g.Room, g.Active+g.Standby)
			whole = false
		} else {
			f.Add("  cheapest", "%s", render.HourAndMonth(*g.CheapestNusdPerHour))
			f.Add("  median", "%s", render.HourAndMonth(g.GetMedianNusdPerHour()))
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
		f.Add("all, cheapest", "%s", render.HourAndMonth(cheapest))
		f.Add("all, median", "%s", render.HourAndMonth(median))
	}
	return f
}
