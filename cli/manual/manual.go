// Package manual lets tests compare the tables in docs/ with the code: their keys,
// attributes, metrics and defaults. A table is found by the comment before it, "<!-- NAME:
// ... -->".
package manual

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// Root returns the module's directory.
func Root(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for dir != "/" {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
		dir = filepath.Dir(dir)
	}
	t.Fatal("no go.mod above the test")
	return ""
}

// Page returns a page by its path in the module.
func Page(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(Root(t), path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// split cuts a page around the rows of a table.
func split(t testing.TB, page, table string) (before, rows, after string) {
	t.Helper()
	text := Page(t, page)
	at := strings.Index(text, "<!-- "+table+": ")
	if at < 0 {
		t.Fatalf("%s has no table %q", page, table)
	}
	start := at
	for range 3 { // the comment, the table's head and the line below it
		start += strings.Index(text[start:], "\n") + 1
	}
	end := start
	for strings.HasPrefix(text[end:], "|") {
		row, _, _ := strings.Cut(text[end:], "\n")
		end = min(end+len(row)+1, len(text))
	}
	return text[:start], text[start:end], text[end:]
}

// Rows returns the cells of a table's rows.
func Rows(t testing.TB, page, table string) (rows [][]string) {
	t.Helper()
	_, text, _ := split(t, page, table)
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(line), "| "), " |")
		cells := strings.Split(line, " | ")
		for i := range cells {
			cells[i] = strings.ReplaceAll(strings.TrimSpace(cells[i]), `\|`, "|")
		}
		rows = append(rows, cells)
	}
	return rows
}

// Names returns the names in a table's first column, without their backticks. A cell may
// list several, separated by commas.
func Names(t testing.TB, page, table string) (names []string) {
	t.Helper()
	for _, row := range Rows(t, page, table) {
		for name := range strings.SplitSeq(row[0], ", ") {
			names = append(names, strings.Trim(name, "`"))
		}
	}
	return names
}

// CheckNames fails the test unless the table lists exactly the names in want, each once.
func CheckNames(t testing.TB, page, table string, want []string) {
	t.Helper()
	got := Names(t, page, table)
	for _, name := range want {
		if !slices.Contains(got, name) {
			t.Errorf("%s: the table %q is without %s", page, table, name)
		}
	}
	for i, name := range got {
		if !slices.Contains(want, name) {
			t.Errorf("%s: the table %q has %s, which isn't there", page, table, name)
		}
		if slices.Index(got, name) != i {
			t.Errorf("%s: the table %q has %s twice", page, table, name)
		}
	}
}

// CheckGenerated compares a generated table with rows. With the test flag -update it
// rewrites the table instead.
func CheckGenerated(t testing.TB, page, table string, rows [][]string) {
	t.Helper()
	var want strings.Builder
	for _, row := range rows {
		for i, cell := range row {
			row[i] = strings.ReplaceAll(cell, "|", `\|`)
		}
		fmt.Fprintf(&want, "| %s |\n", strings.Join(row, " | "))
	}
	before, got, after := split(t, page, table)
	if got == want.String() {
		return
	}
	if f := flag.Lookup("update"); f != nil && f.Value.String() == "true" {
		if err := os.WriteFile(filepath.Join(Root(t), page), []byte(before+want.String()+after), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Errorf("%s: the table %q is not what the code says; -update writes it. Got:\n%s\nwant:\n%s", page, table, got, want.String())
}

// Keys returns a configuration file's keys from the hcl tags of its Go type. A block's keys
// have its name as a prefix: "images.cache_dir".
func Keys(typ reflect.Type) (keys []string) {
	for typ.Kind() == reflect.Pointer || typ.Kind() == reflect.Slice {
		typ = typ.Elem()
	}
	for i := range typ.NumField() {
		name, kind, _ := strings.Cut(typ.Field(i).Tag.Get("hcl"), ",")
		switch {
		case name == "" || kind == "label":
		case kind == "block":
			for _, key := range Keys(typ.Field(i).Type) {
				keys = append(keys, name+"."+key)
			}
		default:
			keys = append(keys, name)
		}
	}
	return keys
}

// Defaults returns a configuration file that sets every default in a table of keys, which
// is each second cell that is a value in backticks. It skips nested blocks. more holds
// pairs of a block's name and additional content for it.
func Defaults(t testing.TB, page, table string, more ...string) string {
	t.Helper()
	blocks := map[string]string{}
	var order []string
	for i := 0; i+1 < len(more); i += 2 {
		order = append(order, more[i])
		blocks[more[i]] = more[i+1]
	}
	for _, row := range Rows(t, page, table) {
		value, ok := strings.CutPrefix(row[1], "`")
		value, ok2 := strings.CutSuffix(value, "`")
		block, key, inBlock := strings.Cut(strings.Trim(row[0], "`"), ".")
		if !inBlock {
			block, key = "", block
		}
		if !ok || !ok2 || strings.Contains(value, "`") || strings.Contains(key, ".") {
			continue
		}
		if !slices.Contains(order, block) {
			order = append(order, block)
		}
		blocks[block] += fmt.Sprintf("%s = %s\n", key, value)
	}
	var out strings.Builder
	for _, block := range order {
		if block == "" {
			out.WriteString(blocks[block])
		} else {
			fmt.Fprintf(&out, "%s {\n%s}\n", block, blocks[block])
		}
	}
	return out.String()
}
