package daemon

import (
	"cmp"

	"github.com/joulecloud/joule/settlement/backup/schedule"
	"github.com/joulecloud/joule/settlement/vitals"
)

// watchVitals returns a function that reports on this server's disk, certificates, backups and archive.
func (c *Config) watchVitals(backups *schedule.Schedule, historyErr func() error) func() vitals.Report {
	disk := (&vitals.DiskWatch{Dir: c.DataDir}).Read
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
