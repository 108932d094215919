package schedule

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/backup"
)

// sealedBy stands for settings that only this recovery key opens.
type sealedBy string

func (s sealedBy) Save() ([]byte, error)        { return []byte(s), nil }
func (sealedBy) Restore([]byte) (string, error) { return "", nil }

func backupOf(t *testing.T, history string, meta backup.Meta) *bytes.Buffer {
	var file bytes.Buffer
	testkit.NoError(t, writeHistory(&file, history, meta))
	return &file
}

// serverS1 returns the schedule of a server s1 whose journal is history.
func serverS1(t *testing.T, dir, tag, history string) *Schedule {
	return &Schedule{Server: "s1", Tag: tag, Every: time.Hour, Keep: 1, Store: Dir{Path: dir, Server: "s1-" + tag}, Log: slog.New(slog.DiscardHandler),
		Write: func(_ context.Context, w io.Writer) error { return writeHistory(w, history, backup.Meta{}) },
		InHistory: func(block uint64, digest string) (bool, error) {
			meta, err := backup.Inspect(backupOf(t, history[:min(int(block), len(history))], backup.Meta{}))
			return meta.Digest == digest, err
		}}
}

// runFor runs schedules side by side, and returns the short names of what their store has afterwards.
func runFor(t *testing.T, d time.Duration, schedules ...*Schedule) string {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	var running sync.WaitGroup
	for _, s := range schedules {
		running.Go(func() { s.Run(ctx) })
	}
	running.Wait()
	for _, s := range schedules {
		testkit.NoError(t, s.Status().Err)
	}
	names := testkit.Must(schedules[0].Store.List(ctx))
	return strings.NewReplacer("joule-s1-", "", "20000101T", "", "Z.backup", "").Replace(strings.Join(names, " "))
}

func TestAServerCountsAndDeletesOnlyItsOwnHistory(t *testing.T) {
	const us, eu = "aaaaaaaa", "eeeeeeee"
	for _, tt := range []struct{ name, tag, history, want string }{
		{"another region", us, "us", "aaaaaaaa-000000 eeeeeeee-023000"},
		{"another region, with an empty ledger", us, "", "aaaaaaaa-000000 eeeeeeee-023000"},
		{"another region, of release 0.5", "", "us", "000000 eeeeeeee-023000"},
		{"a history that a restore has abandoned", eu, "eux", "eeeeeeee-000000 eeeeeeee-023000"},
		{"its own, of release 0.5", "", "eu", "eeeeeeee-020000"},
		{"its lost predecessor", us, "eu", "eeeeeeee-020000"},
	} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			runFor(t, 30*time.Minute, serverS1(t, dir, tt.tag, tt.history))
			if got := runFor(t, 121*time.Minute, serverS1(t, dir, eu, "europe")); got != tt.want {
				t.Errorf("after %s: got %s, want %s", tt.name, got, tt.want)
			}
		})
	}
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		if got := runFor(t, 61*time.Minute, serverS1(t, dir, us, "us"), serverS1(t, dir, eu, "europe")); got != "aaaaaaaa-010000 eeeeeeee-010000" {
			t.Errorf("two regions in the same second: got %s", got)
		}
	})
}

func TestABackupThatLacksSomethingPostponesNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serverS1(t, t.TempDir(), "", "us")
		partial := backupOf(t, "us", backup.Meta{NomadError: "no leader"})
		testkit.NoError(t, s.Store.Put(t.Context(), s.name(time.Now()), partial))
		time.Sleep(time.Minute)
		if got := runFor(t, time.Minute, s); got != "000100" {
			t.Errorf("after one without Nomad's state: got %s", got)
		}
		changed := time.Now()
		s.Outdated = func(made time.Time, _ *backup.Meta) bool { return made.Before(changed) }
		if got := runFor(t, 30*time.Minute, s); got != "000205" {
			t.Errorf("after a change: got %s", got)
		}
	})
}

func TestARestoreChoosesNoHistory(t *testing.T) {
	// Each backup is SERVER:KEY:HISTORY, an hour after the one before. The operator has the key "us".
	for backups, want := range map[string]string{
		"s1:us:a s2:us:abc s3:us:abcd":  "joule-2.backup <nil>",
		"s1:us:abc s2:us:ab":            "joule-0.backup <nil>", // their clocks differ
		"s1:us:abc s1:us:":              "joule-0.backup <nil>", // an empty replacement
		"s1::a s1:us:ab":                "joule-1.backup <nil>", // upgraded from 0.4
		"s1:us:ab s1:eu:wxyz s1:eu:w":   "joule-0.backup <nil>",
		"s1:us: s1:eu:wxyz":             "joule-0.backup <nil>",
		"s1:eu:wxyz":                    "another recovery key",
		"s1:us:a s1:us:abcd s2:us:ax":   "different histories joule-1.backup joule-2.backup", // back to the first
		"s1:us:a s1:us:ab s1:us:axyz":   "different histories joule-2.backup joule-1.backup",
		"s1:us:abcd s1:us:abc":          "different histories joule-0.backup joule-1.backup", // from a copy of its disk
		"s1:us:ab s1:us:wxyz":           "different histories joule-1.backup joule-0.backup", // two regions with one key
		"s1:us:ab s1:eu:wxyz s2:us:ax ": "different histories joule-2.backup joule-0.backup",
	} {
		store := Dir{Path: t.TempDir()}
		for i, b := range strings.Fields(backups) {
			parts := strings.Split(b, ":")
			meta := backup.Meta{Server: parts[0], Created: fmt.Sprintf("2000-01-01T%02d:00:00Z", i)}
			if parts[1] != "" {
				meta = meta.WithSettings(sealedBy(parts[1]))
			}
			testkit.NoError(t, store.Put(t.Context(), fmt.Sprintf("joule-%d.backup", i), backupOf(t, parts[2], meta)))
		}
		name, err := NewestOf(t.Context(), store, func(settings []byte) bool { return string(settings) == "us" })
		rest := fmt.Sprint(name, " ", err)
		for word := range strings.FieldsSeq(want) {
			var found bool
			if _, rest, found = strings.Cut(rest, word); !found {
				t.Errorf("%s: got %q, %v, want %s", backups, name, err, want)
				break
			}
		}
	}
}

func TestExtraBackupsPushOutNoOlderOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, release := serverS1(t, t.TempDir(), "", "us"), "0.5"
		s.Keep = 2
		s.Write = func(_ context.Context, w io.Writer) error {
			return writeHistory(w, "us", backup.Meta{Program: release})
		}
		runFor(t, 70*time.Minute, s)
		release = "0.6"
		s.Outdated = func(time.Time, *backup.Meta) bool { return true }
		if got := runFor(t, 62*time.Second, s); got != "000000 010000 011100" {
			t.Errorf("after an upgrade and a minute of changes: got %s", got)
		}
	})
}

func TestADrillDeletesNoRecentBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		runFor(t, 10*time.Minute, serverS1(t, dir, "aaaaaaaa", "us"))
		drill := serverS1(t, dir, "dddddddd", "us, restored")
		drill.Outdated = func(time.Time, *backup.Meta) bool { return true }
		if got := runFor(t, 62*time.Second, drill); got != "aaaaaaaa-000000 dddddddd-001100" {
			t.Errorf("got %s", got)
		}
	})
}

func TestABackupFromTheFutureIsNoOtherHistory(t *testing.T) {
	store := Dir{Path: t.TempDir()}
	testkit.NoError(t, store.Put(t.Context(), "joule-0.backup", backupOf(t, "a", backup.Meta{Server: "s1", Created: "2999-01-01T00:00:00Z"})))
	testkit.NoError(t, store.Put(t.Context(), "joule-1.backup", backupOf(t, "ab", backup.Meta{Server: "s1", Created: "2000-01-01T00:00:00Z"})))
	if name, err := Newest(t.Context(), store); name != "joule-1.backup" {
		t.Errorf("got %q, %v", name, err)
	}
}

func TestALostArchiveHidesNoBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, made := t.TempDir(), time.Now()
		runFor(t, 10*time.Minute, serverS1(t, dir, "aaaaaaaa", "us"))
		s := serverS1(t, dir, "aaaaaaaa", "us")
		s.InHistory = func(uint64, string) (bool, error) { return false, io.ErrUnexpectedEOF }
		if got := runFor(t, time.Minute, s); got != "aaaaaaaa-000000" || !s.Status().Last.Equal(made) {
			t.Errorf("got %s, and the last backup at %s", got, s.Status().Last)
		}
	})
}
