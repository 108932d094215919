package check

import "testing"

func TestDatabaseFindings(t *testing.T) {
	for want, change := range map[string]func(*Database){
		"":           func(*Database) {},
		CommitLost:   func(d *Database) { d.Stored["a"] = []int{1, 3} },
		TwoPrimaries: func(d *Database) { d.Primaries[0].Until = 31 },
	} {
		// The third commit was stored, and its acknowledgement lost.
		d := &Database{Acknowledged: map[string]int{"a": 2}, Stored: map[string][]int{"a": {1, 2, 3}}, Primaries: []Primary{{"h1", 10, 20}, {"h2", 30, 40}}}
		change(d)
		got := ""
		for _, f := range Check(&Record{Database: d}).Findings {
			got += f.Rule
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
