package app

import (
	"bytes"
	"cmp"
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"text/template"
	"time"

	"github.com/hashicorp/hcl/v2/hclwrite"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/nomad"
)

//go:embed job.hcl.tmpl
var jobText string

// AnyGPU is the model that every card matches.
const AnyGPU = "any"

// A model matches whole words, so that A10 isn't A100.
const gpuPrefix, gpuSuffix = `(?i)\b`, `\b`

// jobData is what the template gets.
type jobData struct {
	*Spec
	Count          int
	Batch, Once    bool
	ReleaseText    string
	KillTimeout    time.Duration
	ProgressLimit  time.Duration // Nomad wants it above the start limit and the kill timeout
	Constraints    [][3]string   // the driver's attribute, operator, value
	SecretUses     []string
	Variables      map[string]string
	GPUPattern     string
	IdleText       string
	MaxConcurrency int    // 0: the default
	Sizes          string // "": they rule no host out
}

// HCL returns the app's job file.
func (s *Spec) HCL() ([]byte, error) {
	killTimeout := cmp.Or(s.Drain, usualDrain)
	d := jobData{Spec: s, Count: s.count(2), KillTimeout: killTimeout, ProgressLimit: max(s.StartLimit, killTimeout) + time.Second,
		Constraints: s.constraints(), Variables: map[string]string{"PORT": fmt.Sprint(s.Port)}}
	d.IdleText = cmp.Or(s.Idle, usualIdle).String()
	if strings.HasSuffix(d.IdleText, "m0s") {
		d.IdleText = strings.TrimSuffix(d.IdleText, "0s")
	}
	if s.Concurrency != usualConcurrency {
		d.MaxConcurrency = s.Concurrency
	}
	if _, ok := hostapi.CacheConstraint(s.ImageBytes + s.ModelBytes); ok {
		d.Sizes = fmt.Sprint(s.ImageBytes, s.ModelBytes)
	}
	if s.Workers {
		d.Count = 1
	}
	d.Batch, d.Once = s.isBatch(), s.once
	if d.Batch {
		d.Count = 1
	}
	if !s.Serves() {
		delete(d.Variables, "PORT")
	}
	if len(s.Release) > 0 {
		text, _ := json.Marshal(s.Release) // strings can't fail
		d.ReleaseText = string(text)
	}
	maps.Copy(d.Variables, s.Env)
	for _, variable := range slices.Sorted(maps.Keys(s.Secrets)) {
		d.SecretUses = append(d.SecretUses, strings.TrimSuffix(variable+"="+s.Secrets[variable], "="+variable))
	}
	d.GPUPattern = GPUPattern(s.GPU)
	t, err := template.New("job").Funcs(template.FuncMap{"q": quote, "arg": quoteArg, "args": quoteArgs, "join": strings.Join,
		"env": func(text string) string { return quote(nomad.LiteralEnv(text)) }}).Parse(jobText)
	var b bytes.Buffer
	if err == nil {
		err = t.Execute(&b, d)
	}
	return hclwrite.Format(b.Bytes()), err
}

// count brings a number of tasks within the bounds. A new version needs one to be tried on.
func (s *Spec) count(n int) int { return min(max(n, s.Min, 1), s.Max) }

// constraints keep Nomad from choosing hosts that would be refused.
func (s *Spec) constraints() [][3]string {
	out := [][3]string{{"apps", ">=", "1"}}
	if s.RequireKey || len(s.Models) > 0 {
		out = append(out, [3]string{"serving", ">=", "1"})
	}
	if c, ok := hostapi.CacheConstraint(s.ImageBytes + s.ModelBytes); ok {
		out = append(out, c)
	}
	if len(s.Suppliers) > 0 {
		out = append(out, [3]string{"supplier", "set_contains_any", strings.Join(s.Suppliers, ",")})
	}
	for i, name := range dimension.Names() {
		if most := s.MaxPrice[name]; most != "" {
			out = append(out, [3]string{"price." + name, "<=", most})
		} else if len(s.MaxPrice) > 0 && i >= dimension.Core {
			out = append(out, [3]string{"charges." + name, "!=", "true"})
		}
	}
	return out
}

// quote writes an HCL string. HCL's own escape, "$${", is ambiguous after another "$", so a brace
// that would open a template is written as its code.
func quote(text string) string {
	out, before := []byte{'"'}, rune(0)
	for _, r := range text {
		switch {
		case r == '"' || r == '\\':
			out = append(out, '\\', byte(r))
		case r < ' ' || r == '{' && (before == '$' || before == '%'):
			out = fmt.Appendf(out, `\u%04x`, r)
		default:
			out = append(out, string(r)...)
		}
		before = r
	}
	return string(out) + `"`
}

func quoteArg(text string) string { return quote(nomad.LiteralArg(text)) }

func quoteArgs(list []string) string {
	quoted := make([]string, len(list))
	for i, text := range list {
		quoted[i] = quoteArg(text)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}

// GPUPattern returns the regular expression that matches a model as whole words, so that A10
// doesn't match an A100. It returns "" for any model.
func GPUPattern(model string) string {
	if model == AnyGPU || model == "" {
		return ""
	}
	return gpuPrefix + regexp.QuoteMeta(model) + gpuSuffix
}
