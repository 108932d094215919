package archtest

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// root is the module's directory.
var root = filepath.Join("..", "..")

var (
	ruleRow  = regexp.MustCompile(`(?m)^\| ([A-Z]\d+) \| .+ \|$`)
	ruleTest = regexp.MustCompile(`^Test((?:[A-Z]\d+_)+)`)
	// ruleDoc begins the comment of a test that names its rules there: "U3, U4: why".
	ruleDoc = regexp.MustCompile(`^(?:Rules? )?([A-Z]\d+(?:, [A-Z]\d+)*): `)
	// ruleCited finds "rule M7", "rules M3 and M4", "rules F3 to F5", "(T3, guard.go)".
	ruleCited = regexp.MustCompile(`\b[Rr]ules? ([A-Z]\d+(?:(?:, | and | to |, and )[A-Z]\d+)*)|\(([MUSTFW]\d+)[,)]`)
	ruleName  = regexp.MustCompile(`[A-Z]\d+`)
	// lineStart is where a comment's sentence goes on in the next line.
	lineStart = regexp.MustCompile(`\n[ \t]*(?://|#)?[ \t]*`)
)

// rulesPage returns the rules that docs/internals/rules.md has.
func rulesPage(t *testing.T) []string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(root, "docs", "internals", "rules.md"))
	if err != nil {
		t.Fatal(err)
	}
	var rules []string
	for _, m := range ruleRow.FindAllSubmatch(page, -1) {
		if slices.Contains(rules, string(m[1])) {
			t.Errorf("docs/internals/rules.md has %s twice", m[1])
		}
		rules = append(rules, string(m[1]))
	}
	if len(rules) == 0 {
		t.Fatal("docs/internals/rules.md has no rules")
	}
	return rules
}

// Every rule of docs/internals/rules.md has a test that names it, by its own name
// (TestU1_SumsToTheTruth) or at the beginning of its comment, and every test
// that names a rule names one of them. Tests that only `make test-long` runs don't count for a rule.
func TestEveryRuleHasATest(t *testing.T) {
	named, tested := map[string]string{}, map[string]bool{}
	for _, p := range packages(t) {
		for _, file := range append(p.TestGoFiles, p.XTestGoFiles...) {
			f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, file), nil, parser.ParseComments|parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for _, d := range f.Decls {
				fn, ok := d.(*ast.FuncDecl)
				if !ok || !strings.HasPrefix(fn.Name.Name, "Test") {
					continue
				}
				for _, m := range [][]string{ruleTest.FindStringSubmatch(fn.Name.Name), ruleDoc.FindStringSubmatch(fn.Doc.Text())} {
					for _, rule := range ruleName.FindAllString(strings.Join(m, " "), -1) {
						named[rule] = fn.Name.Name
						tested[rule] = tested[rule] || !isLong(fn)
					}
				}
			}
		}
	}
	rules := rulesPage(t)
	for _, rule := range rules {
		if !tested[rule] {
			t.Errorf("rule %s has no test in `make test-full` that names it: call the one that would fail without it Test%s_WhatHolds", rule, rule)
		}
	}
	for rule, test := range named {
		if !slices.Contains(rules, rule) {
			t.Errorf("%s names rule %s, which is not in docs/internals/rules.md", test, rule)
		}
	}
}

// isLong reports whether a test calls longtest.Only.
func isLong(fn *ast.FuncDecl) bool {
	for n := range ast.Preorder(fn) {
		if call, ok := n.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "longtest.Only" {
			return true
		}
	}
	return false
}

// Every rule that code, scripts and pages cite is in docs/internals/rules.md.
func TestCitedRulesAreOnThePage(t *testing.T) {
	rules := rulesPage(t)
	kinds := []string{".go", ".md", ".txt", ".hcl", ".proto", ".pml"}
	cited := 0
	for path := range sources(t) {
		if !slices.Contains(kinds, filepath.Ext(path)) {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range ruleCited.FindAllSubmatch(lineStart.ReplaceAll(text, []byte(" ")), -1) {
			for _, rule := range ruleName.FindAllString(fmt.Sprintf("%s %s", m[1], m[2]), -1) {
				cited++
				if !slices.Contains(rules, rule) {
					t.Errorf("%s cites rule %s, which is not in docs/internals/rules.md", path, rule)
				}
			}
		}
	}
	if cited < 100 {
		t.Errorf("found %d citations: the pattern misses them", cited)
	}
}

// sources yields the files of the checkout, without those that were built.
func sources(t *testing.T) func(yield func(string) bool) {
	return func(yield func(string) bool) {
		err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			switch rel, _ := filepath.Rel(root, path); {
			case err != nil:
				return err
			case d.IsDir() && (rel == "build" || rel == "bin" || strings.HasPrefix(d.Name(), ".") && rel != "."):
				return filepath.SkipDir
			case d.Type().IsRegular() && !yield(path):
				return filepath.SkipAll
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

var (
	link    = regexp.MustCompile(`\]\(([^()\s]+)\)`)
	heading = regexp.MustCompile(`(?m)^#+ (.+)$`)
	fenced  = regexp.MustCompile("(?ms)^```.*?^```$")
	dropped = regexp.MustCompile(`[^\p{L}\p{N} _-]`)
)

// anchors are the names by which a page's headings are linked to.
func anchors(page []byte) []string {
	var all []string
	for _, m := range heading.FindAllSubmatch(fenced.ReplaceAll(page, nil), -1) {
		all = append(all, strings.ReplaceAll(dropped.ReplaceAllString(strings.ToLower(string(m[1])), ""), " ", "-"))
	}
	return all
}

// Every link from one page to another leads to a file, and to a heading in it.
func TestLinksResolve(t *testing.T) {
	for path := range sources(t) {
		if filepath.Ext(path) != ".md" {
			continue
		}
		page, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range link.FindAllSubmatch(fenced.ReplaceAll(page, nil), -1) {
			to := string(m[1])
			if strings.Contains(to, "://") {
				continue
			}
			file, anchor, _ := strings.Cut(to, "#")
			target := path
			if file != "" {
				target = filepath.Join(filepath.Dir(path), file)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s links to %s, which is not there", path, to)
				continue
			}
			if anchor == "" {
				continue
			}
			there, err := os.ReadFile(target)
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Contains(anchors(bytes.TrimSpace(there)), anchor) {
				t.Errorf("%s links to %s, which has no such heading", path, to)
			}
		}
	}
}

// namedPage finds the path of a page of the manual, unless it is the end of a longer path or URL.
var namedPage = regexp.MustCompile(`(?:^|[^\w/-])(?:\.\./)*(docs/[\w/-]+\.md)`)

// Every page that a message, comment, script or other page names is there.
func TestNamedDocsExist(t *testing.T) {
	named := 0
	for path := range sources(t) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Contains(text, []byte("docs/")) {
			continue
		}
		for _, m := range namedPage.FindAllSubmatch(text, -1) {
			named++
			if _, err := os.Stat(filepath.Join(root, string(m[1]))); err != nil {
				t.Errorf("%s names %s, which is not there", path, m[1])
			}
		}
	}
	if named < 100 {
		t.Errorf("found %d pages: the pattern misses them", named)
	}
}
