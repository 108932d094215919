package daemon

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/tlsca"
	"github.com/joulecloud/joule/settlement/vitals"
)

// All hosts share this certificate, so its end would stop all work at once.
func TestHostsCertificateIsWatched(t *testing.T) {
	dir := t.TempDir()
	made := must(tlsca.CreateCA(dir, "nomad", tlsca.CAValidity))
	cfg := Config{DataDir: dir, NomadClients: &NomadClientsConfig{CertFile: made.CertFile}}
	if got := cfg.watchVitals(nil, func() error { return nil })().Certificates; len(got) != 1 || got[0].Key != "nomad_clients.cert_file" {
		t.Errorf("got %v", got)
	}
}

func TestTheDiskCountsTheNextBackup(t *testing.T) {
	cfg := Config{Name: "s1", DataDir: t.TempDir(), Backup: &BackupConfig{Dir: t.TempDir()}}
	write := func(name string, size int) {
		testkit.WriteFile(t, filepath.Join(cfg.Backup.Dir, name), strings.Repeat("x", size))
	}
	write("joule-s1-0a0a0a0a-20260101T000000Z.backup", 900)
	write("joule-s1-0a0a0a0a-20260101T060000Z.backup", 1000)
	write("joule-s2-0b0b0b0b-20260101T060000Z.backup", 5000)
	disk := cfg.watchDisk()
	testkit.Until(t, limit, "the next backup's size", func() bool { return disk().NextBackup == 1100 })
	for written, want := range map[int]uint64{400: 700, 2000: 0} {
		write(".joule-s1-0a0a0a0a.partial", written)
		if got := disk().NextBackup; got != want {
			t.Errorf("after %d bytes of it: got %d, want %d", written, got, want)
		}
	}
	for _, elsewhere := range []string{"", "/proc", cfg.Backup.Dir + "/missing"} {
		if onSameDisk(cfg.DataDir, elsewhere) {
			t.Errorf("%q is on the disk of data_dir", elsewhere)
		}
	}
}

func TestABackupDoesNotFillTheLedgersDisk(t *testing.T) {
	s := newServers(t, 1, 1)
	s.cfgs[0].Backup = &BackupConfig{Dir: t.TempDir()}
	s.cfgs[0].disk = func() *vitals.Disk { return &vitals.Disk{Size: 100 << 30, Free: 20 << 30, NextBackup: 30 << 30} }
	s.start(0)
	s.wait(0)
	testkit.Until(t, limit, "the alert of the refused backup", func() bool {
		alerts, _ := s.api(0).ListAlerts(t.Context(), &joulev1.ListAlertsRequest{})
		return strings.Contains(fmt.Sprint(alerts), "it needs about 30720 MiB, and the disk of data_dir has only 20480 MiB free")
	})
}

func TestAServerOnAFullDiskNamesTheWayOut(t *testing.T) {
	s := newServers(t, 1, 1)
	s.start(0)
	s.wait(0)
	s.mustStop(0)
	for cause, isFull := range map[error]bool{syscall.ENOSPC: true, syscall.EDQUOT: true, syscall.EIO: false} {
		ctx, fail := context.WithCancelCause(t.Context())
		err := Run(ctx, s.cfgs[0], "test", testLogger(t, "s1"), func(string) { fail(fmt.Errorf("write: %w", cause)) })
		if !errors.Is(err, cause) || strings.Contains(err.Error(), "recovery.md#a-full-disk") != isFull {
			t.Errorf("%v: got %v", cause, err)
		}
	}
}
