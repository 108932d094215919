package hosts

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

func scheduleCommand(b *frame.Builder) *cli.Command {
	return frame.Group("schedule", "manage the schedule of fines",
		b.Command(frame.Leaf{Name: "show", Usage: "show the current schedule", Run: showSchedule}),
		b.Command(frame.Leaf{
			Name: "set", Usage: "publish a new schedule of fines", Changing: true,
			Description: "Whatever you omit keeps its value. With --appeal, --repeat and --day-cap together, it replaces the whole schedule, and a reason without a --rule can't be fined. " +
				"Example: joule fine schedule set --appeal 168h --repeat 720h --day-cap 50% --rule 'host lost:share=5%,grace=2,repeat=150%,remedy=1h'",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "appeal", Usage: "a fine is final after this `DURATION`"},
				&cli.StringFlag{Name: "repeat", Usage: "offences within this `DURATION` count as repeats"},
				&cli.StringFlag{Name: "day-cap", Usage: "maximum `SHARE` of the required stake that can be fined in 24 hours"},
				&cli.StringSliceFlag{Name: "rule", Usage: "`REASON:share=SHARE,grace=N,repeat=SHARE,remedy=DURATION`; may be repeated"},
				frame.YesFlag("don't ask before rules are removed"),
			},
			Run: setSchedule,
		}))
}

func setSchedule(in *frame.Invocation) error {
	if !slices.ContainsFunc([]string{"appeal", "repeat", "day-cap", "rule"}, in.CLI.IsSet) {
		return frame.Invalidf("`joule fine schedule show` shows the current schedule", "one of --appeal, --repeat, --day-cap, --rule is required")
	}
	s, err := readSchedule(in, nil)
	if err != nil {
		return err
	}
	policy, err := frame.Call(in, frame.Client.GetPolicy, &joulev1.GetPolicyRequest{})
	if err != nil {
		return err
	}
	replaces := in.CLI.IsSet("appeal") && in.CLI.IsSet("repeat") && in.CLI.IsSet("day-cap")
	if !replaces {
		if s, err = readSchedule(in, policy.GetFines()); err != nil {
			return err
		}
	}
	var lost []string
	for _, rule := range omittedRules(s, policy.GetFines()) {
		lost = append(lost, fmt.Sprintf("this removes the rule for %q, which then can't be fined; to keep it, add --rule '%s'", rule.Reason, ruleText(rule)))
	}
	if err := in.ConfirmWarnings(lost...); err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.SetFineSchedule, &joulev1.SetFineScheduleRequest{Key: in.IdempotencyKey(), Schedule: s})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "schedule set: %s", render.Count(len(s.GetRules()), "rule"))
}

// readSchedule returns an old schedule with the flags' changes. old may be nil.
func readSchedule(in *frame.Invocation, old *joulev1.FineSchedule) (s *joulev1.FineSchedule, err error) {
	s = &joulev1.FineSchedule{AppealMs: old.GetAppealMs(), RepeatMs: old.GetRepeatMs(), DayCapPpm: old.GetDayCapPpm()}
	if in.CLI.IsSet("appeal") {
		if s.AppealMs, err = in.RequiredMs("appeal", time.Millisecond); err != nil {
			return nil, err
		}
	}
	if in.CLI.IsSet("repeat") {
		if s.RepeatMs, err = in.RequiredMs("repeat", time.Millisecond); err != nil {
			return nil, err
		}
	}
	if in.CLI.IsSet("day-cap") {
		if s.DayCapPpm, err = money.ParsePPM("--day-cap", in.CLI.String("day-cap")); err != nil {
			return nil, err
		}
	}
	for _, text := range ruleFlags(in) {
		rule, err := parseRule(text, old)
		if err != nil {
			return nil, err
		}
		s.Rules = append(s.Rules, rule)
	}
	s.Rules = append(s.Rules, omittedRules(s, old)...)
	return s, nil
}

// omittedRules returns the old rules for whose reasons s has none.
func omittedRules(s, old *joulev1.FineSchedule) []*joulev1.FineRule {
	return slices.DeleteFunc(slices.Clone(old.GetRules()), func(rule *joulev1.FineRule) bool {
		return slices.ContainsFunc(s.Rules, func(r *joulev1.FineRule) bool { return r.Reason == rule.Reason })
	})
}

// ruleText is the inverse of parseRule.
func ruleText(r *joulev1.FineRule) string {
	remedy := time.Duration(r.RemedyMs) * time.Millisecond
	return fmt.Sprintf("%s:share=%s,grace=%d,repeat=%s,remedy=%v", r.Reason, money.FormatPPM(r.SharePpm), r.Grace, money.FormatPPM(r.RepeatPpm), remedy)
}

// ruleFlags puts the rules together again, which the flag package splits at
// commas.
func ruleFlags(in *frame.Invocation) []string {
	var out []string
	for _, part := range in.CLI.StringSlice("rule") {
		if strings.Contains(part, ":") || len(out) == 0 {
			out = append(out, part)
		} else {
			out[len(out)-1] += "," + part
		}
	}
	return out
}

// parseRule reads a --rule. What that leaves out comes from the old schedule's rule for its reason, if there is one.
func parseRule(text string, old *joulev1.FineSchedule) (*joulev1.FineRule, error) {
	reason, values, _ := strings.Cut(text, ":")
	r := &joulev1.FineRule{Reason: reason, RepeatPpm: 1_000_000}
	for _, rule := range old.GetRules() {
		if rule.Reason == reason {
			r = proto.CloneOf(rule)
		}
	}
	for value := range strings.SplitSeq(values, ",") {
		name, v, _ := strings.Cut(value, "=")
		var err error
		var n uint64
		switch name {
		case "share":
			r.SharePpm, err = money.ParsePPM("--rule: share", v)
		case "grace":
			n, err = frame.ParseUint("--rule: grace", v, 0, math.MaxUint32)
			r.Grace = uint32(n)
		case "repeat":
			r.RepeatPpm, err = money.ParseFactor("--rule: repeat", v)
		case "remedy":
			r.RemedyMs, err = frame.ParseMs("--rule: remedy", v, 0)
		default:
			err = frame.Invalidf("", "--rule: must be REASON:share=SHARE,grace=N,repeat=SHARE,remedy=DURATION (got %q)", frame.Short(text))
		}
		if err != nil {
			return nil, err
		}
	}
	return r, nil
}

func showSchedule(in *frame.Invocation) error {
	p, err := frame.Call(in, frame.Client.GetPolicy, &joulev1.GetPolicyRequest{})
	if err != nil {
		return err
	}
	s := p.GetFines()
	return in.Result(s, 0, func(w io.Writer) error {
		var f output.Fields
		f.Add("final", "%s after it is issued or appealed", durations.Exact(s.GetAppealMs()))
		f.Add("repeats", "within %s", durations.Exact(s.GetRepeatMs()))
		f.Add("cap", "%s of the required stake within 24 hours", money.FormatPPM(s.GetDayCapPpm()))
		if err := f.Write(w); err != nil {
			return err
		}
		if _, err := io.WriteString(w, "\n"); err != nil {
			return err
		}
		t := output.NewTable(output.Column{Title: "REASON"}, output.Column{Title: "SHARE OF REQUIRED", Align: output.Right},
			output.Column{Title: "GRACE", Align: output.Right}, output.Column{Title: "REPEAT", Align: output.Right}, output.Column{Title: "REMEDY"})
		for _, r := range s.GetRules() {
			t.Row(r.GetReason(), money.FormatPPM(r.GetSharePpm()), fmt.Sprint(r.GetGrace()), money.FormatPPM(r.GetRepeatPpm()), durations.Exact(r.GetRemedyMs()))
		}
		return t.Write(w)
	})
}
