package daemon

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/joulecloud/joule/cli/manual"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// promtool returns the program's path, or skips the test.
func promtool(t *testing.T) string {
	for _, name := range []string{"promtool", filepath.Join(manual.Root(t), "build/bin/promtool")} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	t.Skip("needs promtool, which comes with Prometheus")
	return ""
}

// runPromtool runs promtool on a file with the input, as YAML.
func runPromtool(t *testing.T, input any, args ...string) error {
	file := filepath.Join(t.TempDir(), "input.yml")
	if err := os.WriteFile(file, must(yaml.Marshal(input)), 0o600); err != nil {
		return err
	}
	if out, err := exec.CommandContext(t.Context(), promtool(t), append(args, file)...).CombinedOutput(); err != nil {
		return fmt.Errorf("promtool: %w\n%s", err, out)
	}
	return nil
}

func rulesFile(t *testing.T) string {
	return filepath.Join(manual.Root(t), "jobs/prometheus/joule.rules.yml")
}

type alarm struct {
	Alert, Expr, For    string
	Labels, Annotations map[string]string
}

func alarms(t *testing.T) (all []alarm) {
	var file struct{ Groups []struct{ Rules []alarm } }
	if err := yaml.Unmarshal(must(os.ReadFile(rulesFile(t))), &file); err != nil {
		t.Fatal(err)
	}
	for _, g := range file.Groups {
		all = append(all, g.Rules...)
	}
	return all
}

func (s *servers) metrics(i int) (string, error) { return metricsAt(s.t, s.cfgs[i].Listen) }

func metricsAt(t *testing.T, addr string) (string, error) {
	resp, err := http.DefaultClient.Do(must(http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr+"/metrics", nil)))
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(resp.Body)
	return string(text), errors.Join(err, resp.Body.Close())
}

// samples are values by their series.
type samples map[string]float64

func (s *servers) scrape() samples {
	all := samples{}
	for _, cfg := range s.cfgs {
		all.scrape(s.t, "joule", cfg.Name, cfg.Listen)
	}
	return all
}

// scrape adds a target as Prometheus would. Timestamps count from now, since promtool's clock begins at 0.
func (all samples) scrape(t *testing.T, job, instance, addr string) samples {
	target, up := fmt.Sprintf(`job=%q,instance=%q`, job, instance), 1.0
	text, err := metricsAt(t, addr)
	if err != nil {
		text, up = "", 0
	}
	all["up{"+target+"}"] = up
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "joule_") {
			continue
		}
		cut := strings.LastIndexByte(line, ' ')
		name, labels, _ := strings.Cut(strings.TrimSuffix(line[:cut], "}"), "{")
		value := must(strconv.ParseFloat(strings.TrimSpace(line[cut:]), 64))
		if strings.HasSuffix(name, "_timestamp_seconds") {
			value -= float64(time.Now().Unix())
		}
		all[name+"{"+strings.TrimSuffix(target+","+labels, ",")+"}"] = value
	}
	return all
}

// evaluate has promtool run the rules on one scrape, followed by another that stays for a while.
// At the end, each query must find nothing.
func evaluate(t *testing.T, before, after samples, stays time.Duration, queries ...string) error {
	type object = map[string]any
	const step = 5 * time.Minute
	var series, checks []object
	used := string(must(os.ReadFile(rulesFile(t)))) + strings.Join(queries, " ")
	for name, value := range after {
		if metric, _, _ := strings.Cut(name, "{"); !strings.Contains(used, metric) {
			continue // it would only slow promtool down
		}
		first := "_"
		if old, ok := before[name]; ok {
			first = fmt.Sprintf("%.9f", old)
		}
		series = append(series, object{"series": name, "values": fmt.Sprintf("%s %.9f+0x%d", first, value, stays/step)})
	}
	for _, q := range queries {
		checks = append(checks, object{"expr": q, "eval_time": (step + stays).String(), "exp_samples": []object{}})
	}
	return runPromtool(t, object{"rule_files": []string{rulesFile(t)}, "evaluation_interval": step.String(),
		"tests": []object{{"interval": step.String(), "input_series": series, "promql_expr_test": checks}}}, "test", "rules")
}
