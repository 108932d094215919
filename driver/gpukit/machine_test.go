package gpukit

import (
	"strings"
	"testing"
)

func TestOlderLibc(t *testing.T) {
	for _, tt := range []struct {
		a, b string
		want bool
	}{
		{"glibc 2.31", "glibc 2.34", true},
		{"glibc 2.9", "glibc 2.17", true},
		{"2.3", "2.3.3", true},
		{"glibc 2.34", "glibc 2.34", false},
		{"glibc 2.36", "glibc 2.3.3", false},
		{"", "glibc 2.34", false},
		{"glibc 2.34", "", false},
	} {
		if got := olderLibc(tt.a, tt.b); got != tt.want {
			t.Errorf("%q before %q: got %t", tt.a, tt.b, got)
		}
	}
}

// What a program needs is read from it, and this machine runs it.
func TestLibcNeeded(t *testing.T) {
	r := newRig(t, false)
	need := libcNeeded([]string{r.cfg.LoadProgram, "/not/there"})
	if !strings.HasPrefix(need, glibc+"2.") || olderLibc(libc(), need) {
		t.Errorf("got %q on a machine with %q", need, libc())
	}
	if got := libcNeeded([]string{"/not/there"}); got != "" {
		t.Errorf("of no program: got %q", got)
	}
}

func TestReportTellsNobody(t *testing.T) {
	t.Setenv("HOME", "/srv/people/jo")
	r := &Report{Load: "/home/ann/kit/joule-gpu-load failed", Fault: card + " was lost", Checks: []Check{
		{GPU: card, Ours: "MIG-66666666-7777-8888-9999-000000000000", Theirs: "MIG-" + card + "/3/0", Note: "/srv/people/jo/cdi is empty"}}}
	r.anonymize()
	c := r.Checks[0]
	for got, want := range map[string]string{r.Load: "~/kit/joule-gpu-load failed", r.Fault: "GPU-11111111… was lost", c.GPU: "GPU-11111111…",
		c.Ours: "MIG-66666666…", c.Theirs: "MIG-GPU-11111111…", c.Note: "~/cdi is empty"} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
