package textfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsimple"
)

func TestReadConfig(t *testing.T) {
	path := filepath.Join(t.TempDir(), "some.hcl")
	list := func(n int) string { return "servers = [" + strings.Repeat(`"a",`, n-1) + `"a"]` }
	nested := func(n int) string { return "x = " + strings.Repeat("[", n) + strings.Repeat("]", n) }
	for name, tt := range map[string]struct{ text, want string }{
		"as large as it may be":   {strings.Repeat("# 3456\n", ConfigMax/7), ""},
		"too large":               {strings.Repeat("# 34567\n", ConfigMax/8+1), fmt.Sprintf("some.hcl: has %d bytes, more than 1 MiB", ConfigMax+8)},
		"too many signs":          {strings.Repeat("\n", ConfigMax), "more than 524288 words and signs"},
		"a long list":             {list(listMax), ""},
		"too long a list":         {"\n" + list(listMax+1), "some.hcl:2: has a list of more than 1000 values"},
		"nested":                  {nested(nestingMax), ""},
		"nested too deeply":       {nested(nestingMax + 1), "some.hcl:1: has more than 100 brackets"},
		"brackets that are text":  {`x = "` + strings.Repeat("[", 200) + `\"[" # ` + strings.Repeat("{", 200) + "\n// " + strings.Repeat("(", 200), ""},
		"closed more than opened": {"x = ]]]},,", ""}, // the parser says so better
	} {
		if err := os.WriteFile(path, []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}
		b, err := ReadConfig(path, ConfigMax)
		if tt.want == "" && (err != nil || string(b) != tt.text) || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%s: got %d bytes, %v, want %q", name, len(b), err, tt.want)
		}
	}
}

func TestJoinTellsAFew(t *testing.T) {
	var errs []error
	for i := range FaultsMax {
		errs = append(errs, fmt.Errorf("fault %d", i))
	}
	if got, want := Join(errs[0], nil, errors.Join(errs[1:]...)), errors.Join(errs...); got.Error() != want.Error() {
		t.Errorf("as many as are told: got %v, want %v", got, want)
	}
	got := Join(append(errs, errors.Join(errs...))...)
	if lines := strings.Split(got.Error(), "\n"); len(lines) != FaultsMax+1 || lines[FaultsMax] != "and 20 more" || !errors.Is(got, errs[0]) {
		t.Errorf("more: got %v", got)
	}
	if err := Join(nil, errors.Join()); err != nil {
		t.Errorf("none: got %v", err)
	}
	both := fmt.Errorf("%w as well as %w", errs[0], errs[1])
	if got := Join(both); got.Error() != both.Error() {
		t.Errorf("an error of two: got %v, want %v", got, both)
	}
}

// Each text is refused at a size that would take the parser down. The longest that passes is parsed and
// evaluated within a small stack.
func TestWhatPassesIsSafeToParse(t *testing.T) {
	defer debug.SetMaxStack(debug.SetMaxStack(64 << 20))
	for _, tt := range []struct {
		before, open, middle, close, after string
		passes                             int
	}{
		{"x = ", "-", "1", "", "", operatorsMax},
		{"x = (", "!\n", "true", "", ")", operatorsMax},
		{"x = {for a in [1]: a => ", "-\n", "1", "", "}", operatorsMax - 10},
		{"x = ", "1+", "1", "", "", operatorsMax},
		{"x = ", "true ? 1 : ", "1", "", "", operatorsMax},
		{"x = [1]", "[*]", "", "", "", operatorsMax - 2},
		{"x = a", ".b", "", "", "", operatorsMax},
		{`x = "${`, "[", "1", "]", `}"`, nestingMax - 1},
		{`x = /* " */ `, "(", "1", ")", "", nestingMax},
		{"x = ", `"${`, "1", `}"`, "", nestingMax},
		{"x = <<E\n# ${", "-", "1", "", "}\nE", operatorsMax},
		{`x = "`, "%{if true}", "a", "%{endif}", `"`, operatorsMax / 2},
		{`x = "`, "$${", "", "", `"`, partsMax / 4},
		{"x = ", "[for a in [1, 2, 3, 4, 5]: ", "a", "]", "", 3},
		{"x = 1e", "9", "", "", "", 2},
		{`x = 0 + "1e-`, "9", "", "", `"`, 2},
		{"x = ", "(", "a", ")" + strings.Repeat("+a", 20), "", operatorsMax / 20},
		{"x = ", "9", "", "", "", numberMax},
		{"", "a {\n", "", "}\n", "", nestingMax},
		{"x = 1 ", "/* ", "", "", "", 100},
		{`{"x": `, "[", "1", "]", "}", nestingMax - 1},
		{`{"x": "\u0024{`, "-", "1", "", `}"}`, operatorsMax},
	} {
		text := func(n int) []byte {
			return []byte(tt.before + strings.Repeat(tt.open, n) + tt.middle + strings.Repeat(tt.close, n) + tt.after + "\n")
		}
		tooMany := 30 * tt.passes
		if tt.open == "/* " {
			tooMany = 20_000
		}
		if _, err := checkConfig(text(tooMany)); err == nil {
			t.Errorf("a long chain such as %s passes", text(2))
		}
		if _, err := checkConfig(text(tt.passes)); err != nil {
			t.Errorf("%d times as in %s: %v", tt.passes, text(2), err)
		}
		var config struct {
			X string `hcl:"x"`
		}
		name := "a.hcl"
		if strings.HasPrefix(tt.before, "{") {
			name = "a.json"
		}
		_ = hclsimple.Decode(name, text(tt.passes), &hcl.EvalContext{}, &config) // any answer will do
	}
}

func TestOrdinaryFilesPass(t *testing.T) {
	script := strings.Repeat("for f in /data/*; do echo \"[$f\" -- ${var.a}, $((1+1)); done\n", 2000)
	for name, text := range map[string]string{
		"a script in a job": "job \"a\" {\n  data = <<E\n" + script + "E\n}\n",
		"many attributes":   strings.Repeat("a {\n  b = -var.c[0]\n}\n", 5000),
		"a large object":    "env = {\n" + strings.Repeat("  a = var.b\n", 5000) + "}\n",
	} {
		if line, err := checkConfig([]byte(text)); err != nil {
			t.Errorf("%s: line %d: %v", name, line, err)
		}
	}
}

func TestAnErrorInJSONNamesItsLine(t *testing.T) {
	for text, want := range map[string]int{
		"{\"a\":1,\n\n// c\n\"b\":1}": 3,
		"{\n\"a\":1\n\"b\":2}":        3,
		"{\n\"a\":1,\n\n}":            4,
		"[\n1,\n\n'a']":               4,
		"{\n\"a\":\n\"b\nc\"}":        3,
	} {
		if line, err := checkJSON([]byte(text)); err == nil || line != want {
			t.Errorf("%q: got line %d, %v; want line %d", text, line, err, want)
		}
	}
}
