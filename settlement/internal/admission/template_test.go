package admission

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/confinement"
)

func jobWithTemplate(template api.Template) *api.Job {
	template.DestPath = new("local/settings")
	return plainJob(func(_ *api.Job, group *api.TaskGroup, t *api.Task) {
		group.Networks = nil // a bridge has a constraint of its own
		t.Templates = []*api.Template{&template}
	})
}

func TestHostsDenyTheSameFunctions(t *testing.T) {
	_, list, _ := strings.Cut(confinement.ClientConfig, "function_denylist = [")
	list, _, _ = strings.Cut(list, "]")
	var onHosts, here []string
	for _, match := range regexp.MustCompile(`"(\w+)"`).FindAllStringSubmatch(list, -1) {
		onHosts = append(onHosts, match[1])
	}
	for _, denied := range deniedFunctions {
		here = append(here, denied.names...)
	}
	slices.Sort(onHosts)
	slices.Sort(here)
	if !slices.Equal(onHosts, here) {
		t.Errorf("hosts deny\n%q, and admission refuses\n%q", onHosts, here)
	}
}

func TestDeniedFunctionIsFoundAnywhere(t *testing.T) {
	for _, form := range []string{
		`{{%s}}`, "{{-\n%s `a` -}}", `{{ "a" | %s | toJSON }}`, `{{ print (print (%s "a")) }}`, `{{ (%s "a").Data.b }}`, `{{ %s.Node }}`,
		`{{ $a := %s "a" }}`, `{{ if %s }}{{ end }}`, `{{ if 1 }}{{ else if 2 }}{{ else }}{{ %s }}{{ end }}`,
		`{{ range $i, $a := %s }}{{ end }}`, `{{ range 1 }}{{ %s }}{{ end }}`, `{{ with 1 }}{{ else with %s }}{{ end }}`,
		`{{ define "a" }}{{ %s }}{{ end }}`, `{{ block "a" . }}{{ %s }}{{ end }}`, `{{ template "a" %s }}`, `{{ "}}" }}{{ %s }}`,
	} {
		for _, function := range []string{"key", "secret", "sprig_getHostByName"} {
			text := fmt.Sprintf(form, function)
			otherDelimiters := strings.NewReplacer("{{", "<<", "}}", ">>").Replace(text)
			for _, template := range []api.Template{{EmbeddedTmpl: &text}, {EmbeddedTmpl: &otherDelimiters, LeftDelim: new("<<"), RightDelim: new(">>")}} {
				err := Check(jobWithTemplate(template), DefaultPolicy())
				if want := `template "local/settings": data: the function ` + function; err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("%s: got %v, want %s", *template.EmbeddedTmpl, err, want)
				}
			}
		}
	}
}

func TestTemplatesRunOnlyOnGuardedHosts(t *testing.T) {
	for _, template := range []api.Template{
		{EmbeddedTmpl: new(`key = secret {{/* key "a" */}} {{ "key" }} {{ $key := env "service" }}{{ $key }}{{ template "file" }}`)},
		{EmbeddedTmpl: new(`{{ with nomadVar "a" }}{{ .key }}{{ .secret | sprig_quote }}{{ end }}{{ range nomadService "db" }}{{ .Port }}{{ break }}{{ end }}`)},
		{EmbeddedTmpl: new(`{{ key "for the task's own templates" }} [[ env "a" ]]`), LeftDelim: new("[["), RightDelim: new("]]")},
		{EmbeddedTmpl: new("")},
		{SourcePath: new("local/downloaded")},
		{EmbeddedTmpl: new(strings.Repeat("{{if 1}}", 400_000))},
	} {
		job := jobWithTemplate(template)
		if !MayReachUnguardedClient(job) {
			t.Error("it counts as guarded before its admission")
		}
		for range 2 {
			if warnings, err := Admit(job, DefaultPolicy()); err != nil || len(warnings) > 0 {
				t.Fatalf("%.100s: got %q, %v", value(template.EmbeddedTmpl), warnings, err)
			}
		}
		if got := job.TaskGroups[0].Constraints; len(got) != 1 || got[0].LTarget != guardedClient || MayReachUnguardedClient(job) {
			t.Errorf("got %d constraints, want one on %s", len(got), guardedClient)
		}
	}
}

func TestExpensiveAndUnknownTemplatesAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		`{{ range loop 1000000000 }}{{ end }}`:                          "16 MiB",
		`{{ sprig_repeat 2000000000 "a" }}`:                             "16 MiB",
		`{{ define "a" }}{{ template "a" }}{{ end }}{{ template "a" }}`: "recursive",
		`{{ readHostFile "a" }}`:                                        "the function readHostFile isn't one that Joule allows",
	} {
		if err := Check(jobWithTemplate(api.Template{EmbeddedTmpl: &text}), DefaultPolicy()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestTemplatesOfAJobShareOneBound(t *testing.T) {
	job := jobWithTemplate(api.Template{EmbeddedTmpl: new(`{{ sprig_repeat 1000000 "a" }}`)})
	if err := Check(job, DefaultPolicy()); err != nil {
		t.Fatal(err)
	}
	job.TaskGroups = slices.Repeat(job.TaskGroups, 20)
	if err := Check(job, DefaultPolicy()); err == nil || !strings.Contains(err.Error(), "16 MiB") {
		t.Errorf("got %v", err)
	}
}

func TestTemplatesThatNoHostRendersAreRefused(t *testing.T) {
	template := func(destination, data string) string {
		return tasksWith("joule", `"image":"a"`, fmt.Sprintf(`,"Templates":[{"DestPath":%q,"EmbeddedTmpl":%q,"Envvars":true}]`, destination, data))
	}
	for given, want := range map[string]string{
		template("local", ""):                   `template: destination: is a directory (got "local")`,
		template("secrets/", ""):                "is a directory",
		template("${NOMAD_TASK_DIR}", ""):       "is a directory",
		template("${NOMAD_ALLOC_DIR}/data", ""): "is a directory",
		template("local/conf/", ""):             "",

		template("e", "A=1\nB\n"):                                      `template: env: each line of the data must be NAME=VALUE or a # comment (got "B")`,
		template("e", "export A"):                                      `(got "export A")`,
		template("e", "A={{ env \"X\" }}\nB: 2\nC={{ 1 }}"):            `(got "B: 2")`,
		template("e", "KEY=\"first\nsecond\"\n"):                       "each line",
		template("e", "# a\n\n  A = 1\r\n"):                            "",
		template("e", "A{{ \"=\" }}1\n{{ \"B=\" }}2"):                  "",
		template("e", "{{ if false }}\nB\n{{ end }}"):                  "",
		template("e", "A\n{{- \"=\" -}}\n1\nB{{/* a comment */}}=1\n"): "",
	} {
		wantRefusal(t, given, jobWithGroup(t, given), want)
	}
}
