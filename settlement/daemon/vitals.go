package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/joulecloud/joule/settlement/backup/schedule"
	"github.com/joulecloud/joule/settlement/vitals"
)

// watchVitals returns a function that reports on this server's disk, certificates, backups and archive.
func (c *Config) watchVitals(backups *schedule.Schedule, historyErr func() error) func() vitals.Report {
	disk := c.watchDisk()
	if c.disk != nil {
		disk = c.disk
	}
	clients := cmp.Or(c.NomadClients, &NomadClientsConfig{})
	certificates := &vitals.CertificateWatch{Files: map[string]string{"cert_file": c.CertFile, "raft_cert_file": c.RaftCertFile, "raft_ca_file": c.RaftCAFile,
		"nomad_cert_file": c.NomadCertFile, "nomad_ca_file": c.NomadCAFile, "nomad_clients.cert_file": clients.CertFile, "nomad_clients.ca_file": clients.CAFile}}
	return func() vitals.Report {
		return vitals.Report{Disk: disk(), Certificates: certificates.Read(), Backups: backups.Status(), HistoryErr: historyErr()}
	}
}

// watchDisk returns a function that measures the disk of data_dir.
func (c *Config) watchDisk() func() *vitals.Disk {
	var hasBackups atomic.Bool
	if c.Backup != nil {
		go func() { hasBackups.Store(onSameDisk(c.DataDir, c.Backup.Dir)) }() // another mount may hang
	}
	watch := &vitals.DiskWatch{Dir: c.DataDir}
	return func() *vitals.Disk {
		disk := watch.Read()
		if disk != nil && hasBackups.Load() {
			disk.NextBackup = nextBackupBytes(c.Backup.Dir, c.Name)
		}
		return disk
	}
}

func onSameDisk(a, b string) bool {
	var statA, statB syscall.Stat_t
	err := errors.Join(syscall.Stat(a, &statA), syscall.Stat(b, &statB))
	return err == nil && statA.Dev == statB.Dev
}

// nextBackupBytes estimates what a server's next backup has yet to write: a tenth more than its largest backup.
func nextBackupBytes(dir, server string) uint64 {
	var largest, written int64
	files, _ := os.ReadDir(dir) // the schedule reports a broken directory
	for _, file := range files {
		info, err := file.Info()
		switch {
		case err != nil: // it has just been deleted
		case strings.HasPrefix(file.Name(), "joule-"+server+"-"):
			largest = max(largest, info.Size())
		case strings.HasPrefix(file.Name(), ".joule-"+server+"-"):
			written = info.Size()
		}
	}
	return uint64(max(0, largest+largest/10-written))
}

// explainFullDisk adds the way out to the error of a server whose disk is full.
func (c *Config) explainFullDisk(err error) error {
	if !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
		return err
	}
	return fmt.Errorf("the disk of data_dir is full. Enlarge it, or free space on it, but delete nothing in %s. The server can start again with 64 MiB free. "+
		"If a bucket or backups share the disk, see docs/guides/operator/recovery.md#a-full-disk. The failure: %w", c.DataDir, err)
}
