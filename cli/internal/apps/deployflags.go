package apps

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
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/secrets"
	"github.com/joulecloud/joule/settlement/textfile"
)

func repeatedFlag(name, usage string) cli.Flag {
	return &cli.GenericFlag{Name: name, Value: &frame.Verbatim{}, Usage: usage}
}

func repeated(in *frame.Invocation, flag string) []string {
	if values, ok := in.CLI.Generic(flag).(*frame.Verbatim); ok {
		return *values
	}
	return nil
}

func countFlags() []cli.Flag {
	return []cli.Flag{
		frame.TextFlag("min", "minimum `NUMBER` of tasks, including one standby (default 2); 0 scales to zero when idle"),
		frame.TextFlag("max", "maximum `NUMBER` of tasks (default 2)"),
	}
}

func settingFlags() []cli.Flag {
	return append(slices.Concat(countFlags(), servingFlags(), appResources.flags(), modelFlags(), appMountFlags(), frame.LocationFlags("anywhere, or near the database of --db")),
		frame.TextFlag("port", "the app's HTTP `PORT`, also passed as $PORT (default: the image's exposed port, or 8080)"),
		frame.TextFlag("health", "readiness check: a `PATH` that returns 200 (default: ready once the port is open)"),
		entrypointFlag(), defaultCUDAFlag(), libraryFlag(),
		repeatedFlag("command", "`COMMAND` that replaces the image's CMD, with shell-style quoting"),
		repeatedFlag("env", "environment variable, as `NAME=VALUE`; may be repeated"),
		repeatedFlag("env-file", "`FILE` with environment variables, in the format of .env; may be repeated"),
		repeatedFlag("secret", "environment variable from a secret, as `NAME` or VARIABLE=NAME; may be repeated"),
		repeatedFlag("unset", "remove the environment variable with this `NAME`; may be repeated"),
		repeatedFlag("domain", "custom domain `NAMES`, comma-separated"),
		frame.TextFlag("reach", "private `NAMES` of your other services that the app connects to, such as db.postgres.internal"),
		frame.TextFlag("only-suppliers", "run only on hosts of the suppliers with these `NAMES`"), notSuppliersFlag(),
		frame.TextFlag("auth-secret", "the `NAME` of a secret with USER:PASSWORD for a private registry"),
		frame.TextFlag("log-keep", "`MIB` of recent logs that the servers keep, up to 64 (default 4)"),
		frame.TextFlag("start-limit", "`TIME` allowed for a task to download its image and models and become ready (default 5m, or 1h with --model, plus a minute for each 150 MB)"),
		&cli.StringFlag{Name: "network", EnvVars: frame.EnvVars("JOULE_NETWORK"), Usage: "network `MODE`: bridge (internet access) or none (default bridge)"})
}

// readSettings changes s by the flags that are given. An empty value takes a setting away.
func readSettings(in *frame.Invocation, s *app.Spec) error {
	if err := readNumbers(in, s); err != nil {
		return err
	}
	if err := readKind(in, s); err != nil {
		return err
	}
	if err := readVariables(in, s); err != nil {
		return err
	}
	if err := readCommand(in, s); err != nil {
		return err
	}
	if err := readReadiness(in, s); err != nil {
		return err
	}
	if err := readServing(in, s); err != nil {
		return err
	}
	if err := readModels(in, s); err != nil {
		return err
	}
	if err := readPlacement(in, s); err != nil {
		return err
	}
	if err := readMoney(in, s); err != nil {
		return err
	}
	return readDomains(in, s)
}

// given stores a flag's value, if it is set.
func given(in *frame.Invocation, flag string, into *string) bool {
	if in.CLI.IsSet(flag) {
		*into = strings.TrimSpace(in.CLI.String(flag))
	}
	return in.CLI.IsSet(flag)
}

func readNumbers(in *frame.Invocation, s *app.Spec) error {
	rules := appResources
	if s.Workers {
		rules = mapResources
	}
	r, err := readResources(in, resources{s.CPU, s.MemoryMiB, s.GPUs, s.GPU, s.GPUMemoryMiB}, rules)
	if err != nil {
		return err
	}
	s.CPU, s.MemoryMiB, s.GPUs, s.GPU, s.GPUMemoryMiB = r.cpu, r.memoryMiB, r.gpus, r.gpu, r.gpuMemoryMiB
	if err := readRequirements(in, &s.Requires, s.GPUs); err != nil {
		return err
	}
	d := app.Default()
	for _, n := range []numberFlag{
		{"min", 0, 256, d.Min, &s.Min},
		{"max", 1, 256, d.Max, &s.Max},
		{"port", 1, 65535, d.Port, &s.Port},
		{"log-keep", 0, 64, d.LogKeepMiB, &s.LogKeepMiB},
	} {
		if err := readNumber(in, n); err != nil {
			return err
		}
	}
	switch {
	case !in.CLI.IsSet("max"):
		s.Max = max(s.Min, s.Max)
	case !in.CLI.IsSet("min"):
		s.Min = min(s.Min, s.Max)
	case s.Min > s.Max:
		return frame.Invalidf("", "--min: must not be above --max, %d (got %d)", s.Max, s.Min)
	}
	return nil
}

func readVariables(in *frame.Invocation, s *app.Spec) error {
	s.Env, s.Secrets = maps.Collect(maps.All(s.Env)), maps.Collect(maps.All(s.Secrets))
	for _, name := range repeated(in, "unset") {
		delete(s.Env, textfile.Trim(name))
		delete(s.Secrets, textfile.Trim(name))
	}
	for _, path := range repeated(in, "env-file") {
		values, err := readEnvFile(path)
		if err != nil {
			return err
		}
		maps.Copy(s.Env, values)
		maps.DeleteFunc(s.Env, func(name, _ string) bool { return s.Secrets[name] != "" }) // a file of defaults must not replace a secret
	}
	for _, e := range repeated(in, "env") {
		name, value, ok := strings.Cut(e, "=")
		name = textfile.Trim(name)
		if !ok || !secrets.IsVariable(name) || !utf8.ValidString(value) {
			return frame.Invalidf("", "--env: must be NAME=VALUE in UTF-8, the name of letters, digits and _ (got %q)", frame.Short(e))
		}
		s.Env[name] = value
		delete(s.Secrets, name)
	}
	return readSecrets(in, s)
}

func readSecrets(in *frame.Invocation, s *app.Spec) error {
	s.Secrets = maps.Collect(maps.All(s.Secrets))
	for _, e := range repeated(in, "secret") {
		variable, name, err := secrets.ParseUse(textfile.Trim(e))
		if err != nil {
			return frame.Invalidf(hintSetSecret, "--secret: %v", err)
		}
		s.Secrets[variable] = name
		delete(s.Env, variable)
	}
	if given(in, "auth-secret", &s.AuthSecret) && s.AuthSecret != "" && secrets.CheckName(s.AuthSecret) != nil {
		return frame.Invalidf(hintSetSecret, "--auth-secret: must be a secret's name, not its value")
	}
	return nil
}

func entrypointFlag() cli.Flag {
	return frame.TextFlag("entrypoint", "`PROGRAM` that replaces the image's ENTRYPOINT and drops its CMD; \"\" for none, or default for the image's")
}

func readEntrypoint(in *frame.Invocation, into *[]string) {
	var program string
	if given(in, "entrypoint", &program) {
		*into = []string{program}
	}
	if program == "default" {
		*into = nil
	}
}

func readCommand(in *frame.Invocation, s *app.Spec) error {
	readEntrypoint(in, &s.Entrypoint)
	if err := readWords(in, "command", &s.Command); err != nil {
		return err
	}
	return readWords(in, "release", &s.Release)
}

func readWords(in *frame.Invocation, flag string, into *[]string) (err error) {
	for _, text := range repeated(in, flag) {
		parser := shellwords.NewParser()
		if *into, err = parser.Parse(text); err != nil || parser.Position >= 0 || !utf8.ValidString(text) {
			return frame.Invalidf(`no shell runs it, unless you write --`+flag+` "sh -c '…'"`, "--%s: must be words with matching quotes, and no ; & | < > outside them (got %q)", flag, frame.Short(text))
		}
	}
	return nil
}

func readReadiness(in *frame.Invocation, s *app.Spec) (err error) {
	if given(in, "health", &s.Health) && s.Health != "" {
		if _, err := url.ParseRequestURI(s.Health); err != nil || s.Health[0] != '/' {
			return frame.Invalidf("", "--health: must be a path such as /healthz (got %q)", frame.Short(s.Health))
		}
	}
	if text := ""; given(in, "start-limit", &text) {
		s.StartLimitGiven = text != ""
		if s.StartLimit, err = durations.Parse(cmp.Or(text, s.UsualStartLimit().String())); err != nil || s.StartLimit < 5*time.Second || s.StartLimit > 2*time.Hour {
			return frame.Invalidf("", "--start-limit: must be a time from 5s to 2h (got %q)", frame.Short(text))
		}
	}
	return nil
}

func readPlacement(in *frame.Invocation, s *app.Spec) error {
	if text := ""; given(in, "only-suppliers", &text) {
		s.OnlySuppliers = slices.Sorted(slices.Values(app.List(text)))
	}
	if err := readNotSuppliers(in, s.OnlySuppliers, &s.NotSuppliers); err != nil {
		return err
	}
	given(in, "network", &s.Network)
	s.Network = cmp.Or(s.Network, app.Default().Network)
	if s.Network != "bridge" && s.Network != "none" {
		return frame.Invalidf("", "--network: must be bridge or none (got %q)", frame.Short(s.Network))
	}
	return nil
}

func readMoney(in *frame.Invocation, s *app.Spec) (err error) {
	if given(in, "budget", &s.Budget) && s.Budget != "" {
		if s.Budget, err = usdText("--budget", s.Budget); s.Budget == render.USDNumber(0) {
			err = frame.Invalidf(`--budget "" removes the budget`, "--budget: must be above 0")
		}
	}
	if text := ""; given(in, "max-price", &text) && err == nil {
		s.MaxPrice = map[string]string{}
		err = readPrices(text, s.MaxPrice)
	}
	if in.CLI.IsSet("max-hourly") && err == nil {
		s.MaxStandbyHourly = ""
		s.MaxHourly, err = readMaxHourly(in)
		s.StrictCap = isAmount(s.MaxHourly)
	}
	return err
}

func readDomains(in *frame.Invocation, s *app.Spec) (err error) {
	if text := ""; given(in, "reach", &text) {
		s.Reach = app.List(strings.ToLower(text))
		if faults := (&hostapi.StartRequest{Reach: s.Reach}).CheckReach(); len(faults) > 0 {
			return frame.Invalidf("", "--%v", faults[0])
		}
	}
	if in.CLI.IsSet("domain") {
		if s.Domains, err = nomad.ServiceNames(app.List(textfile.Trim(strings.Join(repeated(in, "domain"), ",")))); err != nil {
			return frame.Invalidf("", "--domain: %v", err)
		}
	}
	return nil
}
