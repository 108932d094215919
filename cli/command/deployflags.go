package command

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mattn/go-shellwords"
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/secrets"
	"github.com/joulecloud/joule/settlement/textfile"
)

func textFlag(name, usage string) cli.Flag { return &cli.StringFlag{Name: name, Usage: usage} }

func switchFlag(name, usage string, aliases ...string) cli.Flag {
	return &cli.BoolFlag{Name: name, Usage: usage, Aliases: aliases, DisableDefaultText: true}
}

func repeatedFlag(name, usage string) cli.Flag {
	return &cli.GenericFlag{Name: name, Value: &verbatim{}, Usage: usage}
}

func (in *invocation) repeated(flag string) []string {
	if values, ok := in.c.Generic(flag).(*verbatim); ok {
		return *values
	}
	return nil
}

func countFlags() []cli.Flag {
	return []cli.Flag{
		textFlag("min", "smallest `NUMBER` of tasks, one standby included (default 2); with 0 the app sleeps without users"),
		textFlag("max", "largest `NUMBER` of tasks (default 2)"),
	}
}

func settingFlags() []cli.Flag {
	return append(slices.Concat(countFlags(), appResources.flags()),
		textFlag("port", "the `PORT` on which it serves HTTP, also given to it as $PORT; at first the one that the image exposes, or 8080"),
		textFlag("health", "a `PATH` that answers 200 when it is ready; else it is ready once it listens"),
		repeatedFlag("command", "`WORDS` in place of the image's CMD, with quotes as in a shell"),
		repeatedFlag("env", "a variable, `NAME=VALUE`; may be repeated"),
		repeatedFlag("secret", "a variable with a secret's value: `NAME`, or VARIABLE=NAME; may be repeated"),
		repeatedFlag("unset", "take away the variable with this `NAME`; may be repeated"),
		repeatedFlag("domain", "your own domain `NAMES`, with commas"),
		textFlag("reach", "private `NAMES` of your other services that it uses, such as db.postgres.internal"),
		textFlag("only-suppliers", "run only on the hosts of the suppliers with these `NAMES`"),
		textFlag("auth-secret", "the `NAME` of a secret with USER:PASSWORD for a private registry"),
		textFlag("log-keep", "`MIB` of its last output that the servers keep, up to 64; at first 4"),
		textFlag("start-limit", "the `TIME` that a task may take to pull its image and get ready; at first 5m"),
		&cli.StringFlag{Name: "network", EnvVars: variable("JOULE_NETWORK"), Usage: "`MODE`: bridge, with which it reaches the internet, or none; at first bridge"})
}

// readSettings changes s by the flags that are given. An empty value takes a setting away.
func (in *invocation) readSettings(s *app.Spec) error {
	if err := in.readNumbers(s); err != nil {
		return err
	}
	if err := in.readVariables(s); err != nil {
		return err
	}
	if err := in.readCommand(s); err != nil {
		return err
	}
	if err := in.readReadiness(s); err != nil {
		return err
	}
	if err := in.readPlacement(s); err != nil {
		return err
	}
	if err := in.readMoney(s); err != nil {
		return err
	}
	return in.readDomains(s)
}

// given stores a flag's value, if it is set.
func (in *invocation) given(flag string, into *string) bool {
	if in.c.IsSet(flag) {
		*into = strings.TrimSpace(in.c.String(flag))
	}
	return in.c.IsSet(flag)
}

func (in *invocation) readNumbers(s *app.Spec) error {
	r, err := in.readResources(resources{s.CPU, s.MemoryMiB, s.GPUs, s.GPU}, appResources)
	if err != nil {
		return err
	}
	s.CPU, s.MemoryMiB, s.GPUs, s.GPU = r.cpu, r.memoryMiB, r.gpus, r.gpu
	d := app.Default()
	for _, n := range []numberFlag{
		{"min", 0, 256, d.Min, &s.Min},
		{"max", 1, 256, d.Max, &s.Max},
		{"port", 1, 65535, d.Port, &s.Port},
		{"log-keep", 0, 64, d.LogKeepMiB, &s.LogKeepMiB},
	} {
		if err := in.readNumber(n); err != nil {
			return err
		}
	}
	switch {
	case !in.c.IsSet("max"):
		s.Max = max(s.Min, s.Max)
	case !in.c.IsSet("min"):
		s.Min = min(s.Min, s.Max)
	case s.Min > s.Max:
		return invalid("", "--min: must not be above --max, %d (got %d)", s.Max, s.Min)
	}
	return nil
}

func (in *invocation) readVariables(s *app.Spec) error {
	s.Env, s.Secrets = maps.Collect(maps.All(s.Env)), maps.Collect(maps.All(s.Secrets))
	for _, name := range in.repeated("unset") {
		delete(s.Env, textfile.Trim(name))
		delete(s.Secrets, textfile.Trim(name))
	}
	for _, e := range in.repeated("env") {
		name, value, ok := strings.Cut(e, "=")
		name = textfile.Trim(name)
		if !ok || !secrets.IsVariable(name) || !utf8.ValidString(value) {
			return invalid("", "--env: must be NAME=VALUE in UTF-8, the name of letters, digits and _ (got %q)", short(e))
		}
		s.Env[name] = value
		delete(s.Secrets, name)
	}
	for _, e := range in.repeated("secret") {
		variable, name, err := secrets.ParseUse(textfile.Trim(e))
		if err != nil {
			return invalid(hintSetSecret, "--secret: %v", err)
		}
		s.Secrets[variable] = name
		delete(s.Env, variable)
	}
	if in.given("auth-secret", &s.AuthSecret) && s.AuthSecret != "" && secrets.CheckName(s.AuthSecret) != nil {
		return invalid(hintSetSecret, "--auth-secret: must be a secret's name, not its value")
	}
	return nil
}

func (in *invocation) readCommand(s *app.Spec) (err error) {
	for _, text := range in.repeated("command") {
		parser := shellwords.NewParser()
		if s.Command, err = parser.Parse(text); err != nil || parser.Position >= 0 || !utf8.ValidString(text) {
			return invalid(`no shell runs it, unless you write --command "sh -c '…'"`, "--command: must be words with matching quotes, and no ; & | < > outside them (got %q)", short(text))
		}
	}
	return nil
}

func (in *invocation) readReadiness(s *app.Spec) (err error) {
	if in.given("health", &s.Health) && s.Health != "" {
		if _, err := url.ParseRequestURI(s.Health); err != nil || s.Health[0] != '/' {
			return invalid("", "--health: must be a path such as /healthz (got %q)", short(s.Health))
		}
	}
	if text := ""; in.given("start-limit", &text) {
		if s.StartLimit, err = time.ParseDuration(cmp.Or(text, app.Default().StartLimit.String())); err != nil || s.StartLimit < 5*time.Second || s.StartLimit > 2*time.Hour {
			return invalid("", "--start-limit: must be a time from 5s to 2h (got %q)", short(text))
		}
	}
	return nil
}

func (in *invocation) readPlacement(s *app.Spec) error {
	if text := ""; in.given("only-suppliers", &text) {
		s.OnlySuppliers = slices.Sorted(slices.Values(app.List(text)))
	}
	in.given("network", &s.Network)
	s.Network = cmp.Or(s.Network, app.Default().Network)
	if s.Network != "bridge" && s.Network != "none" {
		return invalid("", "--network: must be bridge or none (got %q)", short(s.Network))
	}
	return nil
}

func (in *invocation) readMoney(s *app.Spec) (err error) {
	if in.given("budget", &s.Budget) && s.Budget != "" {
		if s.Budget, err = usdText("--budget", s.Budget); s.Budget == usdNumber(0) {
			err = invalid(`--budget "" takes the budget away`, "--budget: must be above 0")
		}
	}
	if text := ""; in.given("max-price", &text) && err == nil {
		s.MaxPrice = map[string]string{}
		err = readPrices(text, s.MaxPrice)
	}
	return err
}

func (in *invocation) readDomains(s *app.Spec) (err error) {
	if text := ""; in.given("reach", &text) {
		s.Reach = app.List(strings.ToLower(text))
		if faults := (&hostapi.StartRequest{Reach: s.Reach}).CheckReach(); len(faults) > 0 {
			return invalid("", "--%v", faults[0])
		}
	}
	if in.c.IsSet("domain") {
		if s.Domains, err = nomad.ServiceNames(app.List(textfile.Trim(strings.Join(in.repeated("domain"), ",")))); err != nil {
			return invalid("", "--domain: %v", err)
		}
	}
	return nil
}
