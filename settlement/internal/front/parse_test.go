package front

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOurJobFilesMayBeParsed(t *testing.T) {
	files, _ := filepath.Glob("../../../jobs/*.nomad.hcl")
	if len(files) == 0 {
		t.Fatal("no job files")
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err == nil {
			err = checkJobFile(string(text), `image = "postgres:17"`)
		}
		if err != nil {
			t.Errorf("%s: %v", file, err)
		}
	}
}

// chain returns n locals, each made of the one before by a format with its name.
func chain(n int, format string) string {
	var b strings.Builder
	b.WriteString("locals {\nl0 = \"0123456789\"\n")
	for i := 1; i <= n; i++ {
		fmt.Fprintf(&b, "l%d = %s\n", i, fmt.Sprintf(format, fmt.Sprint("local.l", i-1)))
	}
	return b.String() + "}\n"
}

func TestFilesWithoutABoundAreRefused(t *testing.T) {
	uses := `a = "` + strings.Repeat("${var.big}", 100) + `"`
	big := `"` + strings.Repeat("x", 500_000) + `"`
	nested := strings.Repeat("dynamic \"a\" {\nfor_each = [1, 2, 3, 4, 5, 6, 7, 8]\ncontent {\n", 12) + strings.Repeat("}\n}\n", 12)
	for name, c := range map[string]struct{ job, variables, want string }{
		"doubling locals":  {job: chain(40, `"${%[1]s}${%[1]s}"`), want: "would expand"},
		"large variable":   {job: uses, variables: "big = " + big, want: "would expand"},
		"large default":    {job: "variable \"big\" {\ndefault = " + big + "\n}\n" + uses, want: "would expand"},
		"all variables":    {job: "variable \"big\" {}\n" + strings.ReplaceAll(uses, "var.big", `var["big"]`), variables: "big = " + big, want: "would expand"},
		"nested dynamic":   {job: nested, want: "would expand"},
		"computed dynamic": {job: "dynamic \"a\" {\nfor_each = var.list\n}\n", want: "for_each"},
		"function":         {job: `a = range(1e9)`, want: "job file:1: Joule's servers don't evaluate the function range"},
		"loop":             {job: `a = "%{ for x in [1] }y%{ endfor }"`, want: "for expression"},
		"loop in variable": {variables: `a = [for x in [1] : x]`, want: "variables:1"},
		"product":          {job: `a = 1e99 * 1e99`, want: "arithmetic"},
		"text as a number": {job: `a = "x${-"1e6${"00000000"}"}"`, want: "arithmetic"},
		"typed variable":   {job: "variable \"n\" {\ntype = number\n}\n", variables: `n = ["1e6${"00000000"}"]`, want: "exponent"},
		"text as an index": {job: `a = [1]["1e600000000"]`, want: "exponent"},
		"long sum":         {job: "a = 1" + strings.Repeat(" + 1", 5000), want: "job file:1"},
		"JSON":             {job: `{"job": {}}`, want: "job file:1"},
	} {
		if err := checkJobFile(c.job, c.variables); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %.200v, want %q", name, err, c.want)
		}
	}
}

func FuzzCheckJobFile(f *testing.F) {
	f.Add(chain(3, `upper(%s)`), `a = 1`)
	f.Add("locals {\na = local.b\nb = local.a\n}\nx = local\n", "")
	f.Add("variable {}\nvariables {\na = var.a\n}\ndynamic {}\n", "b {}")
	f.Fuzz(func(t *testing.T, job, variables string) {
		first, second := checkJobFile(job, variables), checkJobFile(job, variables)
		if (first == nil) != (second == nil) {
			t.Errorf("got %v, then %v", first, second)
		}
	})
}
