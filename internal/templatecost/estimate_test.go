package templatecost

import (
	"errors"
	"math"
	"strings"
	"testing"
)

func costs(t testing.TB, text string) (least, most float64) {
	t.Helper()
	parsed, err := Parse(text, "", "")
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	withLeast, withMost := WithLeastData(), WithMostData(0)
	withLeast.Add(parsed)
	withMost.Add(parsed)
	return withLeast.Cost(), withMost.Cost()
}

const (
	mib = 1 << 20
	gib = 1 << 30
)

var ordinary = []string{
	``,
	strings.Repeat("listen 80;\n", 10_000),
	"{{ with nomadVar (print `nomad/jobs/` (env `NOMAD_JOB_ID`)) }}{{ index . `password` }}{{ end }}",
	`{{ env "NOMAD_PORT_http" | parseInt | add 1 }} {{ printf "%s:%05d" (env "A") 7 | toJSON }}`,
	`{{ range $i := loop 8000 8010 }}port {{ $i }}{{ end }}`,
	`{{ env "A" | replaceAll "." "_" | toUpper | indent 4 }}`,
	`{{ define "a" }}{{ . }}{{ end }}{{ template "a" (env "A") }}{{ template "a" }}{{ template "missing" }}`,
}

func TestOrdinaryTemplatesAreCheapWithAnyData(t *testing.T) {
	for _, text := range ordinary {
		if least, most := costs(t, text); least > mib || most > 16*mib {
			t.Errorf("%.100s: costs from %g to %g", text, least, most)
		}
	}
}

var dependsOnData = []string{
	`{{ range nomadServices }}{{ range nomadService .Name }}{{ range .Tags }}{{ . }}{{ end }}{{ end }}{{ end }}`,
	`{{ range loop (env "N" | parseInt) }}a{{ end }}`,
	`{{ range loop (env "N") }}{{ end }}`,
	`{{ range (multiply 100000 100000) }}{{ end }}`,
	`{{ range (index (sprig_list 1 (add 1 1)) 1) }}{{ end }}`,
	`{{ $all := "" }}{{ range nomadService "a" }}{{ $all = print $all .Address "," }}{{ end }}`,
	`{{ env "A" | replaceAll "${A}" (env "A") | replaceAll "${B}" (env "B") | replaceAll "${C}" (env "C") }}`,
	`{{ printf (env "FORMAT") 1 }}`,
	`{{ printf "%[1]*[1]d" 1 }}`,
	`{{ scratch.Set "a" "b" }}{{ scratch.Get "a" }}`,
	`{{ env "A" | parseYAML }}`,
	`{{ $n := env "N" }}{{ if false }}{{ $n := 1 }}{{ end }}{{ sprig_repeat $n "a" }}`,
}

func TestTemplatesThatDataCouldMakeExpensive(t *testing.T) {
	for _, text := range dependsOnData {
		if least, most := costs(t, text); least > mib || most < gib {
			t.Errorf("%s: costs from %g to %g", text, least, most)
		}
	}
}

var expensive = []string{
	`{{ range loop 1000000000 }}{{ end }}`,
	`{{ range loop "1000000000" }}{{ end }}`,
	`{{ range 1000000000000 }}{{ end }}`,
	`{{ range sprig_until 1000000000 }}{{ end }}`,
	`{{ $n := 2000 }}{{ range loop $n }}{{ range loop $n }}{{ range loop $n }}{{ end }}{{ end }}{{ end }}`,
	`{{ sprig_repeat 2000000000 "a" }}`,
	`{{ "a" | sprig_repeat 50000 | sprig_repeat 50000 }}`,
	`{{ indent 2000000000 "a" }}`,
	`{{ range loop 2000 }}{{ printf "%999999d" 1 }}{{ end }}`,
	`{{ $a := "a" }}{{ range loop 40 }}{{ $a = print $a $a }}{{ end }}`,
	`{{ $a := "a" }}` + strings.Repeat(`{{ $a := print $a $a }}`, 40),
	`{{ define "a" }}{{ template "a" }}{{ end }}{{ template "a" }}`,
	`{{ define "a" }}{{ template "b" }}{{ template "b" }}{{ end }}{{ define "b" }}{{ template "a" }}{{ end }}{{ template "a" }}`,
	`{{ $a := "a" }}{{ range 1000000000000 }}{{ $a = print $a "a" }}{{ end }}`,
}

func TestTemplatesThatAreExpensiveByTheirText(t *testing.T) {
	for _, text := range expensive {
		if least, most := costs(t, text); least < gib || most < gib {
			t.Errorf("%.100s: costs from %g to %g", text, least, most)
		}
	}
}

func TestLongTemplatesAreNotParsed(t *testing.T) {
	if _, err := Parse(strings.Repeat("<<if 1>>", 400_000), "<<", ">>"); !errors.Is(err, ErrTooManyActions) {
		t.Errorf("got %v", err)
	}
}

func FuzzEstimate(f *testing.F) {
	for _, group := range [][]string{ordinary, dependsOnData, expensive} {
		for _, text := range group {
			f.Add(text)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := Parse(text, "", ""); err != nil {
			return
		}
		if least, most := costs(t, text); least < 0 || most < 0 || math.IsNaN(least) || math.IsNaN(most) {
			t.Errorf("costs from %g to %g", least, most)
		}
	})
}

// The estimate's own work is bounded, however often a template repeats a long text.
func TestLongTextsCountAsWork(t *testing.T) {
	long := strings.Repeat("%", 500_000)
	for _, action := range []string{`{{ printf "` + long + `" }}`, `{{ $a := "` + long + `" }}{{ printf $a }}`, `{{ if "` + long + `" }}{{ end }}`} {
		parsed, err := Parse(`{{ define "a" }}`+action+`{{ end }}`+strings.Repeat(`{{ template "a" }}`, 900), "", "")
		if err != nil {
			t.Fatal(err)
		}
		e := WithLeastData()
		e.Add(parsed)
		if !math.IsInf(e.Cost(), 1) || e.visits > visitsMax+2*len(long) {
			t.Errorf("%.30s: costs %g after %d visits", action, e.Cost(), e.visits)
		}
	}
}
