package dbstatus

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestProblems(t *testing.T) {
	const standby = "copy b: synchronous standby [role=standby disk=40/2000]"
	for primary, want := range map[string][]string{
		"copy a: primary [role=primary disk=40/2000 backup=999000]": nil,
		"copy a: primary [role=primary ]":                           nil,
		"copy a: primary [role=primary backup=900000]":              {CodeBackup},
		"copy a: primary [role=primary backup=0 fault=archive]":     {CodeBackup},
		"copy a: primary [role=primary rehearsed=1]":                {CodeBackup},
		"copy a: primary [role=primary disk=1900/2000]":             {CodeDisk},
		"copy a: primary [role=primary restored=999000/998000]":     {CodeRestored},
		"copy a: primary [role=primary data=280/350 unsaved=10]":    nil,
		"copy a: primary [role=primary data=281/350]":               {CodeDisk},
		"copy a: primary [role=primary data=351/350 full=1]":        {CodeDown},
		"copy a: primary [role=primary unsaved=11]":                 {CodeUnsaved},
		"copy a: primary [role=primary fault=settings]":             {CodeMember},
		"copy a: primary [role=blocked]":                            {CodeDown},
		"copy a: can't start: [role=primary] [role=failed]":         {CodeDown, CodeMember},
	} {
		a, _ := Parse(primary)
		b, _ := Parse(standby)
		var got []string
		for _, p := range (Database{a, b}).Problems(time.Unix(1_000_000, 0)) {
			got = append(got, p.Code)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", primary, got, want)
		}
	}
}

func TestParseSurvivesAnyLine(t *testing.T) {
	parts := []string{" [role=", "]", "copy ", ": ", "/", " disk=", " restored=", "99999999999999999999", "-1", "7"}
	random := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		line := ""
		for range random.IntN(9) {
			line += parts[random.IntN(len(parts))]
		}
		if m, _ := Parse(line); m.DiskUsed < 0 || m.DiskSize < 0 {
			t.Fatalf("%q: got %+v", line, m)
		}
	}
}

func TestRestoreSaysWhatWasLost(t *testing.T) {
	for facts, want := range map[string]string{
		"restored=1000/900/912": "It lost at most 13s of commits: any after 1970-01-01 00:15:00 UTC",
		"restored=1000//912":    "How many commits it lost is not known",
		"closed=1":              "it refuses clients",
	} {
		m, _ := Parse("copy fd5fa4e0: primary [role=primary " + facts + "]")
		if got := (Database{m}).Problems(time.Unix(1001, 0)); len(got) != 1 || !strings.Contains(got[0].Detail, want) {
			t.Errorf("%s: got %v, want %q", facts, got, want)
		}
	}
}

func TestLineKeepsEveryFact(t *testing.T) {
	at := time.Unix(1_800_000_000, 0).UTC()
	m := Member{Copy: "fd5fa4e0", Role: Primary, Text: "a\n[role=é] " + strings.Repeat("long ", 100), Fault: FaultRehearsal, Revision: "abcdef",
		DiskUsed: 1 << 25, DiskSize: 1 << 26, DataUsed: 1 << 24, DataMax: 1 << 25, HasBucket: true, Closed: true, Full: true, Unsaved: 1000 * time.Hour,
		Backup: at, Rehearsed: at.Add(time.Second), Restored: at.Add(2 * time.Second), RestoredTo: at.Add(3 * time.Second), Missed: at.Add(4 * time.Second)}
	line := m.Line()
	got, _ := Parse(line)
	if len(line) != lineBytesMax || !strings.HasPrefix(got.Text, "a?[role=?] long") {
		t.Errorf("got %q", line)
	}
	got.Text = m.Text
	if got != m {
		t.Errorf("got %+v, want %+v", got, m)
	}
}
