package hosts

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/driver/join/invitation"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
)

func joinCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "join", Usage: "make this machine a host, and run a paid test task", Args: []string{"[INVITATION]"}, Wraps: true, Run: joinHost,
		Description: "INVITATION is the output of `joule invite`, or @FILE. Without it, checks an existing host and repairs its setup. " +
			"Price flags override the invitation's prices; change them later with `joule offer set`.",
		Exists: "choose another --name",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the host (default: the hostname)"},
			&cli.StringFlag{Name: "data-dir", Usage: "`DIRECTORY` on a second disk, for images and tasks' files"},
			frame.SwitchFlag("allow-private", "let jobs use the private bucket and registries that the invitation names, without a prompt"),
			&cli.BoolFlag{Name: "replace-nomad", Usage: "take over a Nomad agent that runs here, once it has no tasks (default: run a second client beside it)", DisableDefaultText: true},
		}, offerFlags()...),
	})
}

func leaveCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "leave", Usage: "drain and retire this host, and undo `joule join`", Run: leaveCluster,
		Description: "The supplier keeps its earnings and stake. Example: joule leave --yes --deadline 10m",
		Flags: []cli.Flag{frame.YesFlag("leave without a prompt"), &cli.StringFlag{Name: "deadline", Value: "1h", Usage: "`TIME` that running tasks get to finish"},
			&cli.BoolFlag{Name: "force", Usage: "only clean up this machine, for when its cluster is gone; unsent usage is lost", DisableDefaultText: true}},
	})
}

// sayTo binds say to one invocation.
func sayTo(in *frame.Invocation) func(format string, args ...any) {
	return func(format string, args ...any) { say(in, format, args...) }
}

// say reports progress, which goes to standard error where the result is JSON.
func say(in *frame.Invocation, format string, args ...any) {
	w := in.Deps.Out
	if in.JSON {
		w = in.Deps.Err
	}
	_, _ = fmt.Fprintln(w, output.Clean(fmt.Sprintf(format, args...))) // a closed terminal must not stop the work
}

func joinHost(in *frame.Invocation) (err error) {
	var invited *invitation.Invitation
	if in.CLI.NArg() > 0 {
		if invited, err = frame.PastedToken(in, invitation.Parse); err != nil {
			return err
		}
	}
	if _, err := parseOffer(offerFlagValues(in)); err != nil {
		return err
	}
	if invited == nil && (in.CLI.IsSet("name") || len(offerFlagValues(in)) > 0) {
		return frame.Invalidf("`joule offer set` changes a host's prices", "INVITATION: missing, but --name and the price flags need it")
	}
	if invited == nil && in.CLI.IsSet("allow-private") {
		return frame.Invalidf("", "INVITATION: missing, but --allow-private needs it")
	}
	if in.CLI.IsSet("data-dir") && in.CLI.String("data-dir") == "" {
		return frame.Invalidf("", `--data-dir "": must be a directory`)
	}
	var first *joulev1.SetOfferRequest // nil on a machine that has joined before
	joined, err := in.Deps.Join(in.CLI.Context, frame.JoinOptions{Invitation: invited, Name: in.CLI.String("name"), Say: sayTo(in),
		DataDir:      in.CLI.String("data-dir"),
		AllowPrivate: func() bool { return in.CLI.Bool("allow-private") || in.CanAsk() && in.AskYes("Allow them?") },
		Offer: func() (_ *joulev1.SetOfferRequest, err error) {
			first, err = firstOffer(in, invited)
			return first, err
		},
		ReplaceNomad: func() error {
			if in.CLI.Bool("replace-nomad") {
				return nil
			}
			return frame.Invalidf("drain it, and add --replace-nomad; its own files are kept", "the nomad service here was set up for Joule by hand")
		}})
	if joined != nil && invited != nil && invited.Login != "" {
		takeLogin(in, invited.Login)
	}
	if err != nil {
		return explainSetup(in, err)
	}
	host, c := joined.Host, joined.Host.GetCondition()
	hintUnlistedCards(in, host)
	if first != nil && first.StandbyPercent == 0 {
		say(in, "Standby tasks on this host pay nothing. To charge them, run `joule offer set %s --standby 30%%`.", host.GetName())
	}
	switch {
	case joined.TakesWork:
		return in.Done(joined, 0, "Done: %s takes work, also after a restart. Its prices in USD an hour: %s.", host.Name, render.Prices(host.Offer)+gpuPricesText(host.GpuPrices))
	case c.GetSeverity() == joulev1.Severity_SEVERITY_IDLE && joined.HeldBack:
		return in.Done(joined, 0, "Done: %s is set up, and is %s. %s", host.Name, c.Summary, c.Advice)
	}
	return frame.Failf(frame.ExitInternal, c.GetAdvice(), "%s is set up, but gets no work yet: %s", host.GetName(), cmp.Or(c.GetDetail(), c.GetSummary()))
}

// explainSetup gives an error of join or leave its exit code and hint.
func explainSetup(in *frame.Invocation, err error) error {
	_, unreachable := errors.AsType[*client.UnreachableError](err)
	_, refused := errors.AsType[*client.Error](err)
	_, explained := errors.AsType[*frame.Fault](err)
	switch {
	case explained:
		return err
	case unreachable:
		return frame.Failf(frame.ExitUnavailable, "check this machine's connection and clock, then run the command again", "%v", err)
	case refused:
		return in.Explain(err)
	}
	return frame.Failf(frame.ExitInternal, "then run the command again: it resumes where it stopped", "%v", err)
}

// firstOffer takes prices from the invitation and the flags, or else asks for them.
func firstOffer(in *frame.Invocation, invited *invitation.Invitation) (*joulev1.SetOfferRequest, error) {
	values := map[string]string{}
	maps.Copy(values, invited.Offer)
	maps.Copy(values, offerFlagValues(in))
	if len(values) > 0 {
		return parseOffer(values)
	}
	if !in.CanAsk() {
		return nil, frame.Invalidf("run the command again with your prices in USD an hour, such as --cpu 0.04 --memory 0.005 --gpu 0.40", "the invitation has no prices")
	}
	for _, q := range [][3]string{{"cpu", "one busy core", "0.04"}, {"memory", "one GiB of memory", "0.005"}, {"gpu", "one GPU, if there is any", "0.40"}} {
		for {
			answer, err := in.Deps.Ask(in.CLI.Context, fmt.Sprintf("USD an hour for %s [%s]: ", q[1], q[2]))
			if err != nil {
				return nil, err
			}
			values[q[0]] = cmp.Or(strings.TrimPrefix(strings.TrimSpace(answer), "$"), q[2])
			if _, err = parseOffer(values); err == nil {
				break
			}
			say(in, "Please write a number such as %s.", q[2])
		}
	}
	return parseOffer(values)
}

// takeLogin saves the supplier's login under a new token, so that the invitation's copy stops
// working. The host earns without it, so a failure is only reported.
func takeLogin(in *frame.Invocation, token string) {
	servers, caFile := in.Deps.HostCluster()
	if len(servers) == 0 || errors.Join(in.CLI.Set("addr", servers[0]), in.CLI.Set("ca-file", caFile)) != nil {
		return
	}
	in.Secret = token
	me, err := frame.Call(in, frame.Client.WhoAmI, &joulev1.WhoAmIRequest{})
	if frame.ExitCode(err) == frame.ExitForbidden && in.Contexts().Current() != "" {
		return // an earlier run has replaced the token
	}
	credentials, secret, makeErr := in.Credentials()
	if err := errors.Join(err, makeErr); err != nil {
		say(in, "You aren't logged in: %v", err)
		return
	}
	_, err = frame.Call(in, frame.Client.RotateAccess, &joulev1.RotateAccessRequest{Key: in.Deps.NewKey(), Name: me.Person.GetName(), Credentials: credentials})
	switch {
	case err != nil:
		say(in, "You aren't logged in: %v. Run the command again. If that doesn't log you in, your token is %s", err, secret)
	case in.SaveFirstLogin(servers[0], caFile, me.Person, secret):
		say(in, "You are logged in here: `joule earnings` shows your money, and `joule login --web` opens the dashboard.")
	default:
		say(in, "The token of %s, for `joule login`, is now %s (shown only once).", me.Person.GetName(), secret)
	}
}

func leaveCluster(in *frame.Invocation) error {
	ms, err := frame.ParseMs("--deadline", in.CLI.String("deadline"), time.Second)
	if err != nil {
		return err
	}
	if in.CLI.Bool("yes") || !in.CanAsk() || !in.AskYes("Retire this host permanently? Joining again needs a new invitation.") {
		if err := in.Confirmed("this retires the host permanently"); err != nil {
			return err
		}
	}
	left, err := in.Deps.Leave(in.CLI.Context, frame.JoinOptions{Deadline: time.Duration(ms) * time.Millisecond, Force: in.CLI.Bool("force"), Say: sayTo(in)})
	if err != nil {
		return explainSetup(in, err)
	}
	if in.Contexts().Current() != "" {
		say(in, "You are still logged in here. Run `joule logout` before you give the machine away.")
	}
	if left.Host.GetSupplier() == "" {
		return in.Done(left, 0, "Done: this machine is no longer a host. The cluster wasn't told: run `joule host retire %s --yes` to tell it.", left.Host.GetName())
	}
	return in.Done(left, 0, "Done: %s has left. What it has earned stays with %s.", left.Host.GetName(), left.Host.GetSupplier())
}
