package command

import (
	"cmp"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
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

func sizeFlags() []cli.Flag {
	return []cli.Flag{
		textFlag("min", "the least `NUMBER` of tasks, one standby included; at first 2. With 0 it sleeps without users"),
		textFlag("max", "the `NUMBER` of tasks to which it grows with its users; at first 2"),
		textFlag("cpu", "`MHZ` that each task has for sure; at first 250"),
		textFlag("memory", "`MIB` that each task may use, or such as 2GiB; at first 256"),
	}
}

func settingFlags() []cli.Flag {
	return append(sizeFlags(),
		textFlag("port", "the `PORT` on which it serves HTTP, also given to it as $PORT; at first the one that the image exposes, or 8080"),
		textFlag("health", "a `PATH` that answers 200 when it is ready; else it is ready once it listens"),
		repeatedFlag("command", "`WORDS` in place of the image's CMD, with quotes as in a shell"),
		repeatedFlag("env", "a variable, `NAME=VALUE`; may be repeated"),
		repeatedFlag("secret", "a variable with a secret's value: `NAME`, or VARIABLE=NAME; may be repeated"),
		repeatedFlag("unset", "take away the variable with this `NAME`; may be repeated"),
		repeatedFlag("domain", "your own domain `NAMES`, with commas"),
		textFlag("reach", "private `NAMES` of your other services that it uses, such as db.postgres.internal"),
		textFlag("gpu", "the `MODEL` of each task's GPU, such as H100, or any"),
		textFlag("gpus", "the `NUMBER` of them"),
		textFlag("max-price", "the dearest `PRICES` that it takes, in USD per hour: base=0.36,cpu=0.04,gpu=2.5,memory=0.01"),
		textFlag("budget", "the `AMOUNT` in USD at which it is stopped, counted over all its versions"),
		textFlag("only-suppliers", "run only on the hosts of the suppliers with these `NAMES`"),
		textFlag("auth-secret", "the `NAME` of a secret with USER:PASSWORD for a private registry"),
		textFlag("log-keep", "`MIB` of its last output that the servers keep, up to 64; at first 4"),
		textFlag("start-limit", "the `TIME` that a task may take to pull its image and get ready; at first 5m"),
		&cli.StringFlag{Name: "network", EnvVars: variable("JOULE_NETWORK"), Usage: "`MODE`: bridge, with which it reaches the internet, or none; at first bridge"})
}

// readSettings changes s by the flags that are given. An empty value takes a setting away.
func (in *invocation) readSettings(s *app.Spec) error {
	return cmp.Or(in.readNumbers(s), in.readVariables(s), in.readCommand(s), in.readReadiness(s), in.readPlacement(s), in.readMoney(s), in.readDomains(s))
}

// given stores a flag's value, if it is set.
func (in *invocation) given(flag string, into *string) bool {
	if in.c.IsSet(flag) {
		*into = strings.TrimSpace(in.c.String(flag))
	}
	return in.c.IsSet(flag)
}

var mibPattern = regexp.MustCompile(`(?i)^(\d{1,9}) ?([mg])i?b?$`)

// inMiB turns "2GiB" and "512m" into a plain number, and leaves other text alone.
func inMiB(text string) string {
	m := mibPattern.FindStringSubmatch(text)
	if m == nil {
		return text
	}
	n, _ := strconv.Atoi(m[1])
	if strings.EqualFold(m[2], "g") {
		n <<= 10
	}
	return strconv.Itoa(n)
}

func (in *invocation) readNumbers(s *app.Spec) error {
	d := app.Default()
	for _, n := range []struct {
		flag        string
		least, most uint64
		into        *int
		usual       int
	}{{"min", 0, 256, &s.Min, d.Min}, {"max", 1, 256, &s.Max, d.Max}, {"cpu", 20, 1 << 24, &s.CPU, d.CPU}, {"memory", 16, 1 << 24, &s.MemoryMiB, d.MemoryMiB},
		{"port", 1, 65535, &s.Port, d.Port}, {"gpus", 0, 16, &s.GPUs, d.GPUs}, {"log-keep", 0, 64, &s.LogKeepMiB, d.LogKeepMiB}} {
		text, field := "", "--"+n.flag
		if !in.given(n.flag, &text) {
			continue
		}
		switch text = cmp.Or(text, strconv.Itoa(n.usual)); n.flag {
		case "memory", "log-keep":
			text, field = inMiB(text), field+" (MiB)"
		case "cpu":
			field += " (MHz; a core has about 2500)"
		}
		v, err := parseUint(field, text, n.least, n.most)
		if err != nil {
			return err
		}
		*n.into = int(v)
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
		if name = textfile.Trim(name); !ok || !secrets.IsVariable(name) || !utf8.ValidString(value) {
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

var modelPattern = regexp.MustCompile(`^(\w([\w .-]{0,60}\w)?)?$`)

func (in *invocation) readPlacement(s *app.Spec) error {
	if text := ""; in.given("only-suppliers", &text) {
		s.OnlySuppliers = slices.Sorted(slices.Values(app.List(text)))
	}
	in.given("network", &s.Network)
	if s.Network = cmp.Or(s.Network, app.Default().Network); s.Network != "bridge" && s.Network != "none" {
		return invalid("", "--network: must be bridge or none (got %q)", short(s.Network))
	}
	switch model := in.given("gpu", &s.GPU); {
	case model && !modelPattern.MatchString(s.GPU):
		return invalid("", `--gpu: must be a model such as "RTX 4090", or any (got %q)`, short(s.GPU))
	case model && s.GPU == "", !model && s.GPUs == 0:
		s.GPU, s.GPUs = "", 0
	default:
		s.GPU, s.GPUs = cmp.Or(s.GPU, app.AnyGPU), max(s.GPUs, 1)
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
