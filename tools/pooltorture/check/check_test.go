package check

import (
	"encoding/json"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var record = flag.String("record", "", "judge the record in this `directory` again")

// A small record in which a host is cut off and every promise is kept: nothing is found in
// it. Each row plants a fault, which is found.
func TestPlantedFaults(t *testing.T) {
	type change struct{ file, old, new string }
	for name, tt := range map[string]struct {
		changes []change
		want    []string // rules
	}{
		"none": {},
		"the old holder of a strict slot runs on": {
			[]change{{"beats/s1.beats", "0000000120200000000", "0000000120900000000"}}, []string{TwoHolders}},
		"it does a single beat more": {
			[]change{{"beats/s1.beats", "0000000120200000000 0000000001\n", "0000000120200000000 0000000001\n0000000120900000000 0000000120900000000 0000000001\n"}},
			[]string{TwoHolders}},
		"one that lost its slot runs on for long after its host is back": {
			[]change{{"beats/p1.beats", "0000000130200000000", "0000000134000000000"}}, []string{TooMany}},
		"a task runs under another's epoch": {
			[]change{{"beats/p2.beats", "0000000002\n", "0000000003\n"}}, []string{NoSlot}},
		"the old holder is paid until after the move": {
			[]change{{"books/L1.json", ":59.900Z", ":60.900Z"}, {"books/L1.json", ":19.900Z", ":20.900Z"}, {"books/L1.json", ":39.900Z", ":40.900Z"}}, []string{PaidTwice}},
		"a lease is paid for more than it had slots": {
			[]change{{"books/L3.json", "21000", "21003"}}, []string{PaidTwice}},
		"a slot stays empty": {
			[]change{{"beats/s2.beats", "0000000240000000000", "0000000170000000000"}}, []string{Lost}},
		"a slot stays empty during a fault alone": {
			[]change{{"beats/s2.beats", "0000000240000000000", "0000000190000000000"}}, nil},
		"a slot moved though only a server was away": {
			[]change{{"run.json", `"host": "h1"`, `"server": "s2"`}}, []string{Blamed, Blamed}},
		"an honest host has lied": {
			[]change{{"books/offences.json", "[]", `[{"id": 1, "lease_id": 1, "reason": "equivocation", "unix_ms": 1790000125000}]`}}, []string{Blamed}},
		"a host that was never away is lost": {
			[]change{{"books/offences.json", "[]", `[{"id": 1, "lease_id": 4, "reason": "host lost", "unix_ms": 1790000125000}]`}}, []string{Blamed}},
		"a host that was away is lost": {
			[]change{{"books/offences.json", "[]", `[{"id": 1, "lease_id": 1, "reason": "host lost", "unix_ms": 1790000125000}]`}}, nil},
		"a task stands still while a server is away": {
			[]change{{"beats/p2.beats", "0000000240000000000", "0000000150500000000 0000000002\n0000000152500000000 0000000240000000000"}}, []string{Still}},
		"a strict one does": {
			[]change{{"beats/s2.beats", "0000000240000000000", "0000000150500000000 0000000002\n0000000152500000000 0000000240000000000"}}, []string{Still}},
		"a strict one does while two servers are away": {
			[]change{{"beats/s2.beats", "0000000240000000000", "0000000150500000000 0000000002\n0000000152500000000 0000000240000000000"},
				{"run.json", `"faults": [`, `"faults": [{"what": "server paused", "server": "s3", "from_ns": 149000000000, "until_ns": 151000000000},`}}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.CopyFS(dir, os.DirFS("testdata/whole")); err != nil {
				t.Fatal(err)
			}
			planted := len(tt.changes) == 0
			for _, c := range tt.changes {
				path := filepath.Join(dir, c.file)
				b, err := os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
				planted = planted || strings.Contains(string(b), c.old)
				if err := os.WriteFile(path, []byte(strings.Replace(string(b), c.old, c.new, 1)), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if !planted {
				t.Fatal("the record has no such text")
			}
			r, err := Read(dir)
			if err != nil {
				t.Fatal(err)
			}
			res := Check(r)
			var got []string
			for _, f := range res.Findings {
				got = append(got, f.Rule)
			}
			if !slices.Equal(got, tt.want) {
				t.Errorf("got %v, want %q", res.Findings, tt.want)
			}
		})
	}
}

// Of a record that is damaged it says where.
func TestDamagedRecord(t *testing.T) {
	for file, want := range map[string]string{"run.json": "run.json", "beats/s1.beats": "line 2", "books/L1.json": "L1.json"} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS("testdata/whole")); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, file)
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, b[:len(b)-5], 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Read(dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", file, err, want)
		}
	}
}

// With -record a run is judged again.
func TestRecord(t *testing.T) {
	if *record == "" {
		t.Skip("needs -record")
	}
	r, err := Read(*record)
	if err != nil {
		t.Fatal(err)
	}
	res := Check(r)
	for _, f := range res.Findings {
		t.Error(f)
	}
	res.Findings = nil
	b, err := json.MarshalIndent(res, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s", b)
}
