package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The test program starts itself as servers and hosts.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && (os.Args[1] == "server" || os.Args[1] == "client") {
		os.Exit(Main(context.Background(), os.Args, os.Stdin, os.Stdout, os.Stderr))
	}
	os.Exit(m.Run())
}

// The quick mode goes through everything, and its report has every figure.
func TestQuick(t *testing.T) {
	if testing.Short() {
		t.Skip("starts servers")
	}
	path := filepath.Join(t.TempDir(), "sub", "bench.json")
	args := []string{"joule-bench", "-quick", "-seals", "-out", path}
	var out, errw bytes.Buffer
	if code := Main(t.Context(), args, strings.NewReader(""), &out, &errw); code != 0 {
		t.Fatalf("exit code %d\n%s", code, &errw)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var report map[string]any
	if err := json.Unmarshal(b, &report); err != nil {
		t.Fatal(err)
	}
	names := []string{"command_ms_p50", "ack_ms_p99", "cluster_records_per_s", "cluster_records_per_s_batch64", "cluster_cpu_us_per_record"}
	for _, name := range names {
		if v, _ := report[name].(float64); v <= 0 {
			t.Errorf("%s: got %v, want a figure", name, report[name])
		}
	}
	if name, _ := machine(); report["machine"] != name {
		t.Errorf("got the machine %v, want %s", report["machine"], name)
	}
	t.Logf("%s\n%s", &errw, &out)
}

func TestFaultsOfFlags(t *testing.T) {
	for _, tc := range []struct{ args, want string }{
		{"-leases 10", "leases: want at least 1000, got 10"},
		{"more", `unexpected argument "more"`},
	} {
		var out, errw bytes.Buffer
		code := Main(t.Context(), append([]string{"joule-bench"}, strings.Fields(tc.args)...), strings.NewReader(""), &out, &errw)
		if code != 1 || !strings.Contains(errw.String(), tc.want) {
			t.Errorf("%s: exit code %d, got %q, want %q", tc.args, code, &errw, tc.want)
		}
	}
}
