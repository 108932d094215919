package mapper

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestAnotherProgramIsRefused(t *testing.T) {
	f := newFixture(t, "a\nb\n")
	bind := func(program string) (known bool, _ error) {
		m, err := f.open()
		if err != nil {
			t.Fatal(err)
		}
		known, err = m.Bind(program)
		if err != nil {
			return false, errors.Join(err, m.Close())
		}
		return known, f.runMap(t.Context(), m)
	}
	f.write(f.output, `{"line":1,"crc32":"e8b7be43","output":"old"}`+"\n") // as release 0.4 wrote it
	if known, err := bind("one"); known || err != nil {
		t.Errorf("a released version's output: got %v, %v", known, err)
	}
	before, _ := os.ReadFile(f.output)
	for _, inputs := range []string{"a\nb\n", "a\nb\nc\n"} {
		f.write(f.input, inputs)
		_, err := bind("two")
		if now, _ := os.ReadFile(f.output); err == nil || !strings.Contains(err.Error(), "another image, command") || string(now) != string(before) {
			t.Errorf("%q: got %v and %s", inputs, err, now)
		}
	}
	if _, err := bind("one"); err != nil {
		t.Error(err)
	}
	f.want(`line 1="old", line 2="B", line 3="C"`)

	f.write(f.output, "")
	f.write(f.output+stateSuffix, "map-a\n"+`1 {"line":2,"crc32":"71beeff9","output":"B","program":"one"}`+"\n")
	if _, err := bind("two"); err == nil {
		t.Error("it takes another program's early result")
	}
}

func TestMovedLinesAreRefused(t *testing.T) {
	f := newFixture(t, "a\n")
	f.want(`line 1="A"`)
	f.write(f.input, "\na\n")
	if err := f.run(); err == nil {
		t.Error("the record of line 1 stands for line 2")
	}
}

func TestInputThatShrinksIsNoticed(t *testing.T) {
	f := newFixture(t, "a\nb\n")
	inputs, err := OpenInputs(f.input, nil)
	if err != nil {
		t.Fatal(err)
	}
	f.write(f.input, "a\n")
	m, err := Open(inputs, f.output)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.runMap(t.Context(), m); !errors.Is(err, errInputChanged) {
		t.Errorf("got %v", err)
	}
}

func TestLeftOutFilesAreNamed(t *testing.T) {
	f := newFixture(t, "")
	dir := t.TempDir()
	for _, name := range []string{"a", ".1", ".2", ".3", ".4"} {
		f.write(filepath.Join(dir, name), "x")
	}
	if err := errors.Join(os.Symlink(t.TempDir(), filepath.Join(dir, "more")), os.Symlink(os.DevNull, filepath.Join(dir, "null"))); err != nil {
		t.Fatal(err)
	}
	inputs, err := OpenInputs(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	const want = "hidden files and directories are left out: .1, .2, .3 and 1 more; links to directories are left out: more; pipes, sockets and devices are left out: null"
	if got := strings.Join(inputs.Notes, "; "); got != want || inputs.Total != 1 {
		t.Errorf("got %d inputs, and %s", inputs.Total, got)
	}
}

func TestCutRecordsAreNamed(t *testing.T) {
	for _, c := range []struct{ name, text, want string }{
		{"in.csv", "id,text\r\n1,\"first\n\nsecond\"\r\n", "refused: line 2 ends inside a quoted field"},
		{"in.TSV", "1\t\"say \"\"a\"\"\nb\"\n", "refused: line 1"},
		{"in.csv", "1;5\" disk;\"a\nb\"\n", "refused: line 1"},
		{"in.csv", "1,\"a,\"\"b\"\"\"\n2,5\" disk\n", "also a header line"},
		{"in.txt", "1,\"first\nsecond\"\n", "line 1 ends inside a quoted field"},
		{"in.json", "[\n  {\"a\": 1}\n]\n", "line 1 begins a JSON value"},
		{"in.txt", "a\nb\rc\n", "line 2 has another line end"},
		{"in.jsonl", `{"a":",\"b"}` + "\r\n[1]\n", ""},
	} {
		f := newFixture(t, "")
		name := filepath.Join(t.TempDir(), c.name)
		f.write(name, c.text)
		inputs, err := OpenInputs(name, nil)
		var got string
		if err != nil {
			got = strings.Replace(err.Error(), name, "refused", 1)
		} else {
			got = strings.Join(inputs.Notes, "; ")
		}
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s with %q: got %q, want %q", c.name, c.text, got, c.want)
		}
	}
	k := newMarket(t, 0, honest)
	k.stdin = strings.NewReader("1,\"first\nsecond\"\n")
	if _, err := k.runUntil(t.Context()); err != nil || len(k.said) != 1 || !strings.Contains(k.said[0], openQuote) {
		t.Errorf("a stream: got %v and %q", err, k.said)
	}
}

func TestGoodInputsBehindBadOnes(t *testing.T) {
	text := strings.Repeat("bad\n", 3*hopelessAfter) + strings.Repeat("good\n", 20)
	grep := func(body string) (int, string) {
		if body != "good" {
			return http.StatusBadRequest, ""
		}
		return honest(body)
	}
	k := newMarket(t, 0, grep)
	k.write(k.input, text)
	if m, err := k.runUntil(t.Context()); err != nil || m.Tally().Succeeded != 20 || m.Tally().Failed != 3*hopelessAfter {
		t.Errorf("a file: got %v and %d results", err, m.Tally().Succeeded)
	}
	k = newMarket(t, 0, grep)
	k.stdin = strings.NewReader(text)
	if _, err := k.runUntil(t.Context()); err == nil || !strings.Contains(err.Error(), "--keep-going") {
		t.Errorf("a stream: got %v", err)
	}
	k.stdin, k.pool.KeepGoing = strings.NewReader(text), true
	if m, err := k.runUntil(t.Context()); err != nil || m.Tally().Succeeded != 20 {
		t.Errorf("a stream with --keep-going: got %v and %d results", err, m.Tally().Succeeded)
	}
}

func TestBusyWorkerFailsNoInput(t *testing.T) {
	f := newFixture(t, "429\n503\n")
	f.before = func(w http.ResponseWriter, _ *http.Request, body string, try int) bool {
		if try > 3 {
			return false
		}
		w.Header().Set("Retry-After", "0")
		w.WriteHeader(map[string]int{"429": http.StatusTooManyRequests, "503": http.StatusServiceUnavailable}[body])
		return true
	}
	f.want(`line 1="429", line 2="503"`)
	for text, want := range map[string]time.Duration{"5": 5 * time.Second, "86400": retryAfterMax, "soon": 0, "Fri, 01 Jan 2100 00:00:00 GMT": retryAfterMax} {
		if got := (&answer{header: http.Header{"Retry-After": {text}}}).retryAfter(); got != want {
			t.Errorf("Retry-After: %s: got %v", text, got)
		}
	}
}

func TestGatewayKeepsTheTimeLimit(t *testing.T) {
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Joule-Time-Limit") == "2s" {
			w.Header().Set("Joule-Instance", "L7")
			w.Header().Set("Joule-Error", "time-limit")
			w.WriteHeader(http.StatusGatewayTimeout)
		}
	}))
	defer gateway.Close()
	s, err := newSender(Pool{URL: gateway.URL, TimeLimit: 2 * time.Second, QueueWait: time.Hour}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if a := s.try(t.Context(), &input{}, 0, nil, nil); a.verdict != failed || a.lease != 7 || a.err.Error() != "no result within the time limit of 2s" {
		t.Errorf("got %+v", a)
	}
}
