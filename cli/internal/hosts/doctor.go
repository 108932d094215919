package hosts

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
)

// defaultHostdConfig is where the package puts hostd's configuration.
const defaultHostdConfig = "/etc/joule/hostd.hcl"

// doctorShown is the JSON of doctor.
type doctorShown struct {
	*frame.DoctorReport
	Warnings int `json:"warnings"`
	Failures int `json:"failures"`
}

func doctorCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "doctor", Slow: "examining this machine", Usage: "check this machine's setup as a host, and suggest fixes",
		Description: "Changes nothing. Reaches the local Nomad agent through NOMAD_ADDR and NOMAD_TOKEN; --timeout limits each check. The exit code is 1 if a check fails. Example: joule doctor -config /etc/joule/hostd.hcl",
		Flags:       []cli.Flag{&cli.StringFlag{Name: "config", Value: defaultHostdConfig, Usage: "hostd's configuration `FILE`"}},
		Run: func(in *frame.Invocation) error {
			config, err := in.Required("config")
			if err != nil {
				return err
			}
			report, err := in.Deps.RunDoctor(in.CLI.Context, config, in.Timeout)
			if err != nil {
				return err
			}
			shown := doctorShown{DoctorReport: report}
			for _, f := range report.Findings {
				switch f.Status {
				case "warn":
					shown.Warnings++
				case "fail":
					shown.Failures++
				}
			}
			if err := in.Value(shown, func(w io.Writer) error { return printDoctor(w, shown) }); err != nil {
				return err
			}
			if shown.Failures > 0 {
				return frame.Failf(frame.ExitInternal, "", "%s", render.Count(shown.Failures, "failure"))
			}
			return nil
		},
	})
}

// printDoctor prints the findings by area, each with its advice below it.
func printDoctor(w io.Writer, r doctorShown) error {
	area := ""
	for _, f := range r.Findings {
		if f.Area != area {
			area = f.Area
			if _, err := fmt.Fprintln(w, output.Clean(area)); err != nil {
				return err
			}
		}
		line := fmt.Sprintf("  %-4s  %s: %s", f.Status, f.Check, f.Found)
		if _, err := fmt.Fprintln(w, output.Clean(line)); err != nil {
			return err
		}
		if f.Advice != "" {
			if _, err := fmt.Fprintf(w, "        do: %s\n", output.Clean(f.Advice)); err != nil {
				return err
			}
		}
	}
	verdict := "this host is ready"
	if r.Paused != "" {
		verdict = "this host is " + r.Paused
	} else if r.Unknown != "" {
		verdict = "whether this host gets work isn't known (" + r.Unknown + ")"
	}
	var parts []string
	if r.Failures > 0 {
		verdict = "this host is not ready"
		parts = append(parts, render.Count(r.Failures, "failure"))
	}
	if r.Warnings > 0 {
		parts = append(parts, render.Count(r.Warnings, "warning"))
	}
	if len(parts) > 0 {
		verdict += ": " + strings.Join(parts, ", ")
	}
	if len(r.Steps) > 0 {
		verdict += "; this host earns nothing yet"
	}
	if _, err := fmt.Fprintf(w, "\n%s\n", verdict); err != nil || len(r.Steps) == 0 {
		return err
	}
	if _, err := fmt.Fprintln(w, "what is left to do, in this order:"); err != nil {
		return err
	}
	for i, step := range r.Steps {
		if _, err := fmt.Fprintf(w, "%3d. %s\n", i+1, output.Clean(step)); err != nil {
			return err
		}
	}
	return nil
}
