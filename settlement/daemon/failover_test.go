package daemon

import (
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/leader/evict"
)

func TestFailoverBlock(t *testing.T) {
	def := evict.Default()
	own, still := def, def
	own.Datacenter, own.Crowd, still.Purge = 7*time.Second, 7*time.Second, false
	for text, want := range map[string]evict.Config{
		"":                               def,
		`failover {}`:                    def,
		`failover { lost_after = "7s" }`: own,
		`failover { purge = false }`:     still,
	} {
		cfg, err := load(t, "data_dir = \"/x\"\n"+text)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := cfg.Failover.evictor(); err != nil || got != want {
			t.Errorf("%s: got %+v, %v, want %+v", text, got, err, want)
		}
	}
	for _, bad := range []string{"soon", "4s", "-5s", "5"} {
		_, err := load(t, "data_dir = \"/x\"\nfailover {\n lost_after = \""+bad+"\"\n}")
		if err == nil || !strings.Contains(err.Error(), "failover: lost_after: ") || !strings.Contains(err.Error(), `"`+bad+`"`) {
			t.Errorf("lost_after %q: got %v", bad, err)
		}
	}
}

func TestWaitForRuns(t *testing.T) {
	for text, want := range map[string]time.Duration{"": 10 * time.Minute, "0s": 0, "1h": time.Hour} {
		if got, err := (&FailoverConfig{WaitForRuns: text}).runWaitLimit(); err != nil || got != want {
			t.Errorf("%q: got %v, %v, want %v", text, got, err, want)
		}
	}
	for _, bad := range []string{"soon", "-5s", "5"} {
		_, err := load(t, "data_dir = \"/x\"\nfailover {\n wait_for_runs = \""+bad+"\"\n}")
		if err == nil || !strings.Contains(err.Error(), "failover: wait_for_runs: ") {
			t.Errorf("%q: got %v", bad, err)
		}
	}
}
