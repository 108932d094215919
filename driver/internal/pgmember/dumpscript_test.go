package pgmember

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testseed"
)

func rewritten(dump string) (string, error) {
	var script strings.Builder
	err := rewriteDump(&script, strings.NewReader(dump))
	return strings.TrimPrefix(script.String(), beginImportSQL), err
}

func TestDumpsKeepTheirText(t *testing.T) {
	const grant = "\nGRANT ALL ON t TO r;\n"
	for _, statement := range []string{
		"SELECT '" + grant + "';",
		"SELECT 'it''s" + grant + "';",
		`SELECT E'it\'s` + grant + "';",
		`SELECT date'a\', '` + grant + "';",
		`CREATE TABLE "a;` + grant + `" ();`,
		"DO $$ BEGIN" + grant + "COMMIT;\nEND $$;",
		"DO $_$ $$;" + grant + " $_$;",
		"SELECT 1 /* ;" + grant + "*/;",
		"SELECT a$b$, $1 -- it's;" + grant,
	} {
		// The same line is left out where a statement begins.
		got, err := rewritten(statement + grant)
		if want := "set role app; " + statement + "\n\n"; got != want || err != nil {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}
}

func TestDumpsAreLoadedForTheApps(t *testing.T) {
	got, err := rewritten(`\restrict key
CREATE EXTENSION cube;
CREATE TABLE t (a text);
ALTER FUNCTION public.f(a integer) OWNER TO "somebody else";
BEGIN;
COPY public.t (a) FROM stdin;
COMMIT;
it's
\.
COMMIT;
CREATE INDEX ON t (a)`)
	want := `\restrict key
set role postgres; CREATE EXTENSION cube;
set role app; CREATE TABLE t (a text);


set role postgres; COPY public.t (a) FROM stdin;
COMMIT;
it's
\.

set role app; CREATE INDEX ON t (a)`
	if got != want || err != nil {
		t.Errorf("got %v and\n%s", err, got)
	}
}

func TestWrongDumpsAreRefused(t *testing.T) {
	for dump, want := range map[string]string{
		"":                                    "no statement",
		"-- nothing\n":                        "no statement",
		dumpHeader + "\nSELECT 1;\n":          "cut off",
		"COPY t FROM stdin;\n1\n":             "cut off",
		"SELECT 'a\n":                         "cut off",
		"SELECT 1;\n\\connect shop\n":         "line 2: .*one database",
		"CREATE DATABASE shop;\n":             "one database",
		"-- PostgreSQL database cluster dump": "one database",
	} {
		_, err := rewritten(dump)
		before, after, _ := strings.Cut(want, ".*")
		if err == nil || !strings.Contains(err.Error(), before) || !strings.Contains(err.Error(), after) {
			t.Errorf("%q: got %v, want %q", dump, err, want)
		}
	}
}

func TestAnyDumpKeepsItsLineNumbers(t *testing.T) {
	parts := []string{"'", `"`, "$", "$a$", "E", `\`, ";", "\n", "\n", "--", "/*", "*/", "é", "\x00", " ", "COMMIT;", "COPY t FROM stdin;", `\.`}
	random := rand.New(rand.NewPCG(testseed.Get(t), 0))
	for range 20_000 {
		dump := ""
		for range random.IntN(12) {
			dump += parts[random.IntN(len(parts))]
		}
		dump += "\n"
		got, err := rewritten(dump)
		if (err == nil || errors.Is(err, errCutOff)) && strings.Count(got, "\n") != strings.Count(dump, "\n") {
			t.Fatalf("%q became %q", dump, got)
		}
	}
}

func TestReasonsOfPrograms(t *testing.T) {
	for messages, want := range map[string]string{
		"LOG:  starting\n2026 [7] FATAL:  no room\n2026 [8] FATAL:  the database system is starting up\n": "no room",
		"psql:<stdin>:12: ERROR:  relation \"t\" does not exist\nLINE 1: table t;\n":                      `line 12: relation "t" does not exist`,
		"ERROR: [039]: HTTP request failed with 403 (Forbidden):\n       *** Path/Query ***:\n":           "HTTP request failed with 403 (Forbidden):",
		"ERROR: [055]: unable to load info file '/a' or '/b':\n       HostConnectError: refused\n":        "HostConnectError: refused",
		"first\nlast\n": "last",
	} {
		var log errorLog
		if _, err := log.Write([]byte(messages)); err != nil || log.reason() != want {
			t.Errorf("%q: got %q, want %q", messages, log.reason(), want)
		}
	}
}
