package daemon

import "github.com/joulecloud/joule/settlement/vitals"

// watchVitals returns a function that measures this server's disk and certificates.
func (c *Config) watchVitals() func() vitals.Report {
	disk := &vitals.DiskWatch{Dir: c.DataDir}
	certificates := &vitals.CertificateWatch{Files: map[string]string{"cert_file": c.CertFile, "raft_cert_file": c.RaftCertFile, "raft_ca_file": c.RaftCAFile,
		"nomad_cert_file": c.NomadCertFile, "nomad_ca_file": c.NomadCAFile}}
	return func() vitals.Report { return vitals.Report{Disk: disk.Read(), Certificates: certificates.Read()} }
}
