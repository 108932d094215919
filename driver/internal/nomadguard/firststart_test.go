package nomadguard

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/testkit"
)

// fakeClient returns the configuration of a client that prints its umask into the returned file, and ends.
func fakeClient(t *testing.T) (_ Config, _ dirs, output string) {
	dir := t.TempDir()
	program, output := filepath.Join(dir, "nomad"), filepath.Join(dir, "umask")
	testkit.NoError(t, os.WriteFile(program, []byte("#!/bin/sh\numask >"+output+"\n"), 0o755))
	cfg := Config{Command: []string{program, "agent", "-data-dir", dir}, HostDataDir: t.TempDir(), KeepLinks: true}
	return cfg, testkit.Must(findDirs(cfg.Command[2:])), output
}

func TestTheClientDoesNotInheritAStrictUmask(t *testing.T) {
	for _, mask := range []int{0o077, 0o027, 0} {
		cfg, _, output := fakeClient(t)
		old := unix.Umask(mask)
		err := Run(t.Context(), cfg, slog.New(slog.DiscardHandler))
		unix.Umask(old)
		if got, _ := os.ReadFile(output); string(got) != "0022\n" {
			t.Errorf("under %03o: the client has %q (%v)", mask, got, err)
		}
	}
}

func TestAClientWithOtherDriversTasksIsNotTakenOver(t *testing.T) {
	for _, tt := range []struct {
		driver, state      string
		wasGuarded, starts bool
	}{
		{"raw_exec", "running", false, false},
		{"docker", "running", false, false},
		{"raw_exec", "dead", false, true},
		{"joule", "running", false, true},
		{"raw_exec", "running", true, true}, // an upgrade must not stop a host that works
	} {
		cfg, d, output := fakeClient(t)
		writeState(t, d, []storedJob{{name: "shop", state: tt.state}})
		state := testkit.Must(openState(d.state))
		a := testkit.Must(state.allocations())[0]
		a.Job.TaskGroups[0].Tasks[0].Driver = tt.driver
		testkit.NoError(t, state.db.Update(func(tx *bbolt.Tx) error {
			return edit(tx.Bucket(allocationsBucket).Bucket([]byte(a.ID)), allocKey, func(fields map[string]any) { fields["Alloc"] = a })
		}))
		state.close()
		if tt.wasGuarded {
			testkit.NoError(t, testkit.Must(holdNote(cfg.HostDataDir, d.alloc)).Close())
		}
		for range 2 { // systemd starts it again
			err := Run(t.Context(), cfg, slog.New(slog.DiscardHandler))
			_, notStarted := os.Stat(output)
			isNamed := strings.Contains(err.Error(), `"shop" (driver "`+tt.driver+`")`)
			if (notStarted == nil) != tt.starts || isNamed == tt.starts {
				t.Errorf("%+v: started: %v; %v", tt, notStarted == nil, err)
			}
		}
	}
}
