package command

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/driver/join/invitation"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/textfile"
)

// JoinOptions are those of package join.
type JoinOptions struct {
	Invitation   *invitation.Invitation
	Name         string
	Offer        func() (*joulev1.SetOfferRequest, error)
	ReplaceNomad func() error
	Deadline     time.Duration
	Force        bool
	Say          func(format string, args ...any)
}

func (b *builder) join() *cli.Command {
	return b.command(leaf{
		name: "join", usage: "make this machine a host, and run a paid test task", args: []string{"[INVITATION]"}, wraps: true, run: joinHost,
		description: "INVITATION is what `joule invite` printed, or @FILE. Without one it checks a host and mends what differs. " +
			"Prices replace those of the invitation; later, `joule offer set` changes them.",
		exists: "choose another --name",
		flags: append([]cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the host; default: the machine's"},
			&cli.BoolFlag{Name: "replace-nomad", Usage: "take over a Nomad agent that runs here", DisableDefaultText: true},
		}, offerFlags()...),
	})
}

func (b *builder) leave() *cli.Command {
	return b.command(leaf{
		name: "leave", usage: "move this host's work away, retire it, and undo `joule join`", run: leaveCluster,
		description: "Earnings and stake stay the supplier's. Example: joule leave --yes --deadline 10m",
		flags: []cli.Flag{yesFlag("leave without being asked"), &cli.StringFlag{Name: "deadline", Value: "1h", Usage: "`TIME` that running tasks get to end"},
			&cli.BoolFlag{Name: "force", Usage: "only clean this machine, if its cluster is gone; unsent usage is lost", DisableDefaultText: true}},
	})
}

// say reports progress, which goes to standard error where the result is JSON.
func (in *invocation) say(format string, args ...any) {
	w := in.deps.Out
	if in.json {
		w = in.deps.Err
	}
	_, _ = fmt.Fprintln(w, output.Clean(fmt.Sprintf(format, args...))) // a closed terminal must not stop the work
}

// pastedToken reads a token from the arguments, among which a shell spreads a wrapped one, or from @FILE.
func pastedToken[T any](in *invocation, parse func(string) (T, error)) (token T, err error) {
	text, name := strings.Join(in.args, " "), strings.Trim(in.leaf.args[0], "[]")
	if path, ok := strings.CutPrefix(text, "@"); ok {
		content, err := textfile.Read(path)
		if err != nil {
			return token, invalid("", "%s: %v", name, err)
		}
		text = string(content)
	}
	if token, err = parse(text); err != nil {
		return token, invalid("if it has several lines, put it in quotes, or save it and give @FILE", "%s: %v", name, err)
	}
	return token, nil
}

func joinHost(in *invocation) (err error) {
	var invited *invitation.Invitation
	if in.c.NArg() > 0 {
		if invited, err = pastedToken(in, invitation.Parse); err != nil {
			return err
		}
	}
	if _, err := parseOffer(in.offerFlagValues()); err != nil {
		return err
	}
	if invited == nil && (in.c.IsSet("name") || len(in.offerFlagValues()) > 0) {
		return invalid("`joule offer set` changes a host's prices", "INVITATION: missing, and --name and prices go with one")
	}
	var first *joulev1.SetOfferRequest // nil on a machine that has joined before
	joined, err := in.deps.Join(in.c.Context, JoinOptions{Invitation: invited, Name: in.c.String("name"), Say: in.say,
		Offer: func() (_ *joulev1.SetOfferRequest, err error) {
			first, err = in.firstOffer(invited)
			return first, err
		},
		ReplaceNomad: func() error {
			const situation = "the service nomad is already in use here, and would give up its present work"
			if in.c.Bool("replace-nomad") || in.canAsk() && in.askYes("Take it over? (%s)", situation) {
				return nil
			}
			return invalid("--replace-nomad allows that; its own files are kept", situation)
		}})
	if joined != nil && invited != nil && invited.Login != "" {
		in.takeLogin(invited.Login)
	}
	if err != nil {
		return in.explainSetup(err)
	}
	host, c := joined.Host, joined.Host.GetCondition()
	in.hintUnlistedCards(host)
	if first != nil && first.StandbyPercent == 0 {
		in.say("Tasks that only wait here to take over from another host pay nothing. `joule offer set %s --standby 30%%` charges them.", host.GetName())
	}
	switch {
	case joined.TakesWork:
		return in.done(joined, 0, "Done: %s takes work, also after a restart. Its prices in USD an hour: %s.", host.Name, prices(host.Offer)+gpuPricesText(host.GpuPrices))
	case c.GetSeverity() == joulev1.Severity_SEVERITY_IDLE && joined.HeldBack:
		return in.done(joined, 0, "Done: %s is set up, and is %s. %s", host.Name, c.Summary, c.Advice)
	}
	return failed(exitInternal, c.GetAdvice(), "%s is set up, but gets no work yet: %s", host.GetName(), cmp.Or(c.GetDetail(), c.GetSummary()))
}

// explainSetup gives an error of join or leave its exit code and hint.
func (in *invocation) explainSetup(err error) error {
	_, unreachable := errors.AsType[*client.UnreachableError](err)
	_, refused := errors.AsType[*client.Error](err)
	_, explained := errors.AsType[*fault](err)
	switch {
	case explained:
		return err
	case unreachable:
		return failed(exitUnavailable, "check this machine's connection and clock, then run the command again", "%v", err)
	case refused:
		return in.explain(err)
	}
	return failed(exitInternal, "then run the command again: it goes on where it stopped", "%v", err)
}

// firstOffer takes prices from the invitation and the flags, or else asks for them.
func (in *invocation) firstOffer(invited *invitation.Invitation) (*joulev1.SetOfferRequest, error) {
	values := map[string]string{}
	maps.Copy(values, invited.Offer)
	maps.Copy(values, in.offerFlagValues())
	if len(values) > 0 {
		return parseOffer(values)
	}
	if !in.canAsk() {
		return nil, invalid("run the command again with yours in USD an hour, such as --cpu 0.04 --memory 0.005 --gpu 0.40", "the invitation has no prices")
	}
	for _, q := range [][3]string{{"cpu", "one busy core", "0.04"}, {"memory", "one GiB of memory", "0.005"}, {"gpu", "one GPU, if there is any", "0.40"}} {
		for {
			answer, err := in.deps.Ask(in.c.Context, fmt.Sprintf("USD an hour for %s [%s]: ", q[1], q[2]))
			if err != nil {
				return nil, err
			}
			values[q[0]] = cmp.Or(strings.TrimPrefix(strings.TrimSpace(answer), "$"), q[2])
			if _, err = parseOffer(values); err == nil {
				break
			}
			in.say("Please write a number such as %s.", q[2])
		}
	}
	return parseOffer(values)
}

// takeLogin saves the supplier's login under a new token, so that the invitation's copy stops
// working. The host earns without it, so a failure is only reported.
func (in *invocation) takeLogin(token string) {
	servers, caFile := in.deps.HostCluster()
	if len(servers) == 0 || errors.Join(in.c.Set("addr", servers[0]), in.c.Set("ca-file", caFile)) != nil {
		return
	}
	in.secret = token
	me, err := call(in, Client.WhoAmI, &joulev1.WhoAmIRequest{})
	if ExitCode(err) == exitForbidden && in.contexts().Current() != "" {
		return // an earlier run has replaced the token
	}
	credentials, secret, makeErr := in.credentials()
	if err := errors.Join(err, makeErr); err != nil {
		in.say("You aren't logged in: %v", err)
		return
	}
	_, err = call(in, Client.RotateAccess, &joulev1.RotateAccessRequest{Key: in.deps.NewKey(), Name: me.Person.GetName(), Credentials: credentials})
	switch {
	case err != nil:
		in.say("You aren't logged in: %v. Run the command again. If that doesn't log you in, your token is %s", err, secret)
	case in.saveFirstLogin(servers[0], caFile, me.Person, secret):
		in.say("You are logged in here: `joule earnings` shows your money, and `joule login --web` opens the dashboard.")
	default:
		in.say("The token of %s, for `joule login`, is now %s (shown only once).", me.Person.GetName(), secret)
	}
}

func leaveCluster(in *invocation) error {
	ms, err := parseMs("--deadline", in.c.String("deadline"), time.Second)
	if err != nil {
		return err
	}
	if in.c.Bool("yes") || !in.canAsk() || !in.askYes("Retire this host for good? Joining again takes a new invitation.") {
		if err := in.confirmed("this retires the host for good"); err != nil {
			return err
		}
	}
	left, err := in.deps.Leave(in.c.Context, JoinOptions{Deadline: time.Duration(ms) * time.Millisecond, Force: in.c.Bool("force"), Say: in.say})
	if err != nil {
		return in.explainSetup(err)
	}
	if in.contexts().Current() != "" {
		in.say("You are still logged in here. Run `joule logout` before you give the machine away.")
	}
	if left.Host.GetSupplier() == "" {
		return in.done(left, 0, "Done: this machine is no host any more. The cluster wasn't told: `joule host retire %s --yes` does that.", left.Host.GetName())
	}
	return in.done(left, 0, "Done: %s has left. What it has earned stays with %s.", left.Host.GetName(), left.Host.GetSupplier())
}
