package apps

import (
	"context"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/internal/model"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/secrets"
	"github.com/joulecloud/joule/settlement/textfile"
)

func servingFlags() []cli.Flag {
	return []cli.Flag{
		frame.TextFlag("concurrency", "`NUMBER` of requests that one task takes at once; more requests add tasks, up to --max (default 32)"),
		frame.TextFlag("idle", "`TIME` of low load after which tasks stand by; with --min 0, the last one keeps its GPU for ten times as long (default 1m)"),
		frame.TextFlag("wait", "`TIME` that a request may wait for a task (default 10s, or --start-limit while one starts)"),
		frame.TextFlag("drain", "`TIME` that a replaced task has to finish its requests, up to 10m (default 5m)"),
		frame.SwitchFlag("require-key", "refuse requests without an API key from joule key create; --require-key=false opens the app again"),
	}
}

func modelFlags() []cli.Flag {
	return []cli.Flag{
		repeatedFlag("model", "mount a model read-only at /models/NAME; `SOURCE` is hf://ORG/NAME[@REVISION][/FILES], oci://REGISTRY/NAME:TAG or URL#sha256=DIGEST, "+
			"optionally after /PATH=; may be repeated"),
		frame.TextFlag("model-include", "download only the model's files that match these `PATTERNS`, such as '*.safetensors,*.json,*.jinja'"),
		frame.TextFlag("model-secret", "the `NAME` of a secret with the token for a private model, or with USER:PASSWORD for its registry"),
	}
}

// timeFlag is a flag with a duration.
type timeFlag struct {
	name               string
	least, most, usual time.Duration
	into               *time.Duration
}

// readTime stores a flag's value, if it is given. An empty value is the default.
func readTime(in *frame.Invocation, f timeFlag) error {
	text := ""
	if !given(in, f.name, &text) {
		return nil
	}
	if text == "" {
		*f.into = f.usual
		return nil
	}
	d, err := durations.Parse(text)
	if err != nil || d < f.least || d > f.most {
		return frame.Invalidf("", "--%s: must be a time from %v to %v, such as 90s (got %q)", f.name, f.least, f.most, frame.Short(text))
	}
	*f.into = d
	return nil
}

func readServing(in *frame.Invocation, s *app.Spec) error {
	const concurrencyMax = 10_000
	usual := app.Default()
	if in.CLI.IsSet("require-key") {
		s.RequireKey = in.CLI.Bool("require-key")
	}
	if err := readNumber(in, numberFlag{"concurrency", 1, concurrencyMax, usual.Concurrency, &s.Concurrency}); err != nil {
		return err
	}
	for _, f := range []timeFlag{
		{"idle", time.Second, 24 * time.Hour, usual.Idle, &s.Idle},
		{"wait", time.Millisecond, time.Hour, usual.Wait, &s.Wait},
		{"drain", time.Second, 10 * time.Minute, usual.Drain, &s.Drain},
	} {
		if err := readTime(in, f); err != nil {
			return err
		}
	}
	return nil
}

// readModels replaces the models by those of the flags, if there are any. It makes no request.
func readModels(in *frame.Invocation, s *app.Spec) error {
	if !in.CLI.IsSet("model") {
		if in.CLI.IsSet("model-include") || in.CLI.IsSet("model-secret") {
			return frame.Invalidf("", "--model-include, --model-secret: need --model")
		}
		return nil
	}
	include := app.List(in.CLI.String("model-include"))
	if err := model.CheckPatterns(include); err != nil {
		return frame.Invalidf("", "--model-include: %v", err)
	}
	secret := strings.TrimSpace(in.CLI.String("model-secret"))
	if secret != "" && secrets.CheckName(secret) != nil {
		return frame.Invalidf(hintSetSecret, "--model-secret: must be a secret's name, not its value")
	}
	s.Resize(func() { s.Models, s.ModelBytes = nil, 0 })
	for _, text := range repeated(in, "model") {
		text = textfile.Trim(text)
		if text == "" {
			continue
		}
		m, err := parseModel(text)
		if err != nil {
			return frame.Invalidf("", "--model: %v", err)
		}
		if slices.ContainsFunc(s.Models, func(other hostapi.Model) bool { return other.TaskPath == m.TaskPath }) {
			return frame.Invalidf("choose a path: --model /models/other=SOURCE", "--model: two models would be at %s", m.TaskPath)
		}
		m.Include, m.AuthSecret = include, secret
		s.Resize(func() { s.Models = append(s.Models, m) })
	}
	if len(s.Models) > hostapi.ModelsMax {
		return frame.Invalidf("", "--model: at most %d (got %d)", hostapi.ModelsMax, len(s.Models))
	}
	return nil
}

// parseModel reads SOURCE or /PATH=SOURCE.
func parseModel(text string) (m hostapi.Model, _ error) {
	m.Source = text
	if target, source, ok := strings.Cut(text, "="); ok && path.IsAbs(target) {
		m.TaskPath, m.Source = path.Clean(target), source
	}
	source, err := model.Parse(m.Source)
	if err != nil {
		return m, err
	}
	if m.TaskPath == "" {
		name := source.Name()
		if source.Kind == model.File {
			name = strings.TrimSuffix(name, path.Ext(name))
		}
		m.TaskPath = path.Join("/models", name)
	}
	if source.Kind == model.Hub {
		m.Endpoint = strings.TrimSpace(os.Getenv("HF_ENDPOINT"))
	}
	return m, m.Validate()
}

// pinModel resolves one model. Waits for the hub's rate limit don't count towards the command's timeout.
func pinModel(in *frame.Invocation, m *hostapi.Model) (bytes int64, _ error) {
	ctx, cancel := context.WithCancelCause(in.CLI.Context)
	defer cancel(nil)
	timeout := time.AfterFunc(in.Timeout, func() { cancel(context.DeadlineExceeded) })
	defer timeout.Stop()
	return app.PinModelWithProgress(ctx, m, strings.TrimSpace(os.Getenv("HF_TOKEN")), func(wait time.Duration) {
		timeout.Reset(wait + in.Timeout)
		in.Hint("the hub's rate limit is used up, so the next try is in %v", wait)
	})
}

// pinModels resolves the branches and tags of the models that the flags name.
func pinModels(in *frame.Invocation, s *app.Spec) error {
	if !in.CLI.IsSet("model") {
		return nil
	}
	for i := range s.Models {
		bytes, err := pinModel(in, &s.Models[i])
		if err != nil {
			return err
		}
		if bytes == 0 {
			in.Hint("the size of the model at %s is unknown, so a host may lack the room for it", s.Models[i].TaskPath)
		}
		s.Resize(func() { s.ModelBytes += bytes })
	}
	return nil
}

// hintKeys says how users get in, if an app requires a key that doesn't exist yet.
func hintKeys(in *frame.Invocation, d *app.Deployment) {
	resp, err := frame.Call(in, frame.Client.ListApiKeys, &joulev1.ListApiKeysRequest{Customer: d.Customer.Name})
	if err == nil && !slices.ContainsFunc(resp.ApiKeys, func(k *joulev1.ApiKey) bool {
		return k.Job == "" || k.Job == d.Name && !strings.HasPrefix(k.Name, lookupKeyPrefix)
	}) {
		in.Hint("no API key opens it yet: `joule key create NAME --app %s` creates one", d.Name)
	}
}
