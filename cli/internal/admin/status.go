package admin

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

func statusCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "status", Usage: "show health, alerts and the server's state",
		Description: "Customers, suppliers and cashiers see only their own alerts. The exit code is 0 whenever the server responds; scripts should read all_well in the JSON.",
		Flags:       []cli.Flag{&cli.BoolFlag{Name: "watch", Usage: "refresh until Ctrl-C; JSON has one status per line", DisableDefaultText: true}},
		Run: func(in *frame.Invocation) error {
			in.Leaf.OneServer = in.OnCommandLine("addr")
			st, err := readStatus(in)
			switch {
			case err != nil:
				return err
			case in.CLI.Bool("watch"):
				return watchStatus(in, st)
			}
			return in.Value(st, st.write)
		},
	})
}

// status is a server's state with the caller's alerts.
type status struct {
	server  *joulev1.GetStatusResponse
	health  *joulev1.ListAlertsResponse // nil: see unknown
	unknown error
}

func readStatus(in *frame.Invocation) (_ *status, err error) {
	st := &status{}
	if st.server, err = frame.Call(in, frame.Client.GetStatus, &joulev1.GetStatusRequest{}); err != nil {
		return nil, err
	}
	if in.CLI.String("consistency") != "stale" { // alerts matter most when there is no leader to wait for
		if err := in.CLI.Set("consistency", "stale"); err != nil {
			return nil, err
		}
		if err := in.StayWithServer(); err != nil {
			return nil, err
		}
	}
	st.health, st.unknown = frame.Call(in, frame.Client.ListAlerts, &joulev1.ListAlertsRequest{})
	return st, nil
}

// problems counts the critical alerts.
func (s *status) problems() (n uint64) {
	for _, a := range s.health.GetAlerts() {
		if a.Severity == joulev1.Severity_SEVERITY_CRITICAL {
			n++
		}
	}
	return n
}

// MarshalJSON adds all_well and health to the server's fields. Both are null if they are unknown.
func (s *status) MarshalJSON() ([]byte, error) {
	var added struct {
		AllWell *bool          `json:"all_well"`
		Health  json.Marshaler `json:"health"`
	}
	if s.health != nil {
		added.AllWell, added.Health = new(s.problems() == 0), render.JSON(s.health, 0)
	}
	head, err := json.Marshal(render.JSON(s.server, 0))
	if err != nil {
		return nil, err
	}
	tail, err := json.Marshal(added)
	if err != nil {
		return nil, err
	}
	return fmt.Appendf(nil, "%s,%s", head[:len(head)-1], tail[1:]), nil
}

func (s *status) headline() string {
	switch waiting := len(s.health.GetAlerts()); {
	case s.health == nil:
		return fmt.Sprintf("Health unknown: %s, version %s, reports no alerts (%v).", s.server.Server, s.server.Version, s.unknown)
	case s.problems() == 1:
		return "1 problem."
	case s.problems() > 1:
		return fmt.Sprintf("%d problems.", s.problems())
	case waiting == 1:
		return "Healthy, with 1 warning."
	case waiting > 1:
		return fmt.Sprintf("Healthy, with %d warnings.", waiting)
	}
	return "Healthy."
}

// verdict is the part of the text that comes from the alerts.
func (s *status) verdict() string {
	lines := []string{s.headline()}
	if summary := s.health.GetSummary(); summary != "" {
		lines = append(lines, summary)
	}
	for _, a := range s.health.GetAlerts() {
		mark := "look   "
		if a.Severity == joulev1.Severity_SEVERITY_CRITICAL {
			mark = "WRONG  "
		}
		lines = append(lines, "", mark+a.Text)
		if a.Advice != "" {
			lines = append(lines, "       "+a.Advice)
		}
	}
	for i, line := range lines {
		lines[i] = output.Clean(line)
	}
	return strings.Join(lines, "\n") + "\n\n"
}

func (s *status) write(w io.Writer) error {
	if _, err := io.WriteString(w, s.verdict()); err != nil {
		return err
	}
	return writeServerState(w, s.server)
}

// watchStatus redraws a terminal, and elsewhere appends the status when its verdict changes. It
// outlasts a restart of the server.
func watchStatus(in *frame.Invocation, st *status) error {
	redraw, shown := !in.JSON && frame.IsTerminal(in.Deps.Out), ""
	for away := error(nil); in.CLI.Err() == nil; st, away = readStatus(in) {
		verdict := "no answer"
		if away == nil {
			verdict = st.verdict()
		} else if frame.ExitCode(away) != frame.ExitUnavailable {
			return away
		}
		if redraw || verdict != shown {
			if err := in.Print(func(w io.Writer) error { return writeFrame(w, st, away, in.JSON, redraw) }); err != nil {
				return err
			}
		}
		shown = verdict
		select {
		case <-time.After(followEvery):
		case <-in.CLI.Done():
		}
	}
	return nil
}

// writeFrame writes one round of --watch: the status, or why the server is away.
func writeFrame(w io.Writer, st *status, away error, asJSON, redraw bool) error {
	switch {
	case asJSON && away != nil:
		return json.NewEncoder(w).Encode(map[string]any{"all_well": nil, "error": away.Error()})
	case asJSON:
		return json.NewEncoder(w).Encode(st)
	}
	var b strings.Builder
	if redraw {
		b.WriteString(frame.ClearScreen)
	}
	if away != nil {
		b.WriteString(output.Clean("Health unknown: "+away.Error()) + "\n")
	} else if err := st.write(&b); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "%s\nas of %s\n\n", &b, render.Moment(time.Now().UnixMilli()))
	return err
}

func writeServerState(w io.Writer, st *joulev1.GetStatusResponse) error {
	var f output.Fields
	f.Add("server", "%s", st.GetServer())
	f.Add("version", "%s", st.GetVersion())
	switch {
	case st.GetLeader():
		f.Add("leader", "this server")
	case st.GetLeaderAddress() == "":
		f.Add("leader", "none known")
	default:
		f.Add("leader", "%s", st.GetLeaderAddress())
	}
	f.Add("applied index", "%d", st.GetAppliedIndex())
	f.Add("journal", "%d entries, digest %s", st.GetEntries(), st.GetDigest())
	if n := st.GetUnreadBlocks(); n > 0 {
		f.Add("NOT READ YET", "%s of the journal: they wait for a leader", render.Count(n, "block"))
	}
	f.Add("ledger time", "%s%s", render.Moment(st.GetLedgerUnixMs()), clockWords(st.GetClockAheadMs()))
	if st.GetRateId() == 0 {
		f.Add("rate", "none set")
	} else {
		f.Add("rate", "%s per JOULE (rate %d)", render.Amount(render.USD, st.GetRateNusdPerJoule()), st.GetRateId())
	}
	f.Add("policy", "fee %s, slice %v", money.FormatPPM(st.GetFeePpm()), sliceOf(st))
	f.Add("balances", "sum to %s and %s: %s", render.Amount(render.USD, st.GetUsdSum()), render.Amount(render.Joule, st.GetJouleSum()),
		render.SumsVerdict(st.GetUsdSum(), st.GetJouleSum()))
	f.Add("sessions", "%d", st.GetSessions())
	return f.Write(w)
}

// clockOff is how far a machine's clock may be from the ledger's time without a
// word.
const clockOff = 10 * time.Second

// clockWords say how far the server's clock is from the ledger's time, if it is.
func clockWords(aheadMs int64) string {
	switch d := (time.Duration(aheadMs) * time.Millisecond).Round(time.Second); {
	case d > clockOff:
		return fmt.Sprintf("; this server's clock is %s AHEAD: correct it, or see trust_clock", d)
	case d < -clockOff:
		return fmt.Sprintf("; this server's clock is %s BEHIND", -d)
	}
	return ""
}
