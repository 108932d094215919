package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/joulecloud/joule/settlement/overview"
)

var (
	descNomad        = desc("nomad_error", "1 if this server can't use Nomad, by reason: unreachable (or slower than a second), forbidden.", "why")
	descProbe        = desc("probe_failing", "1 if a probe fails or has no recent result: nomad (it takes and schedules a job), gateways (each reaches its services), hosts (one takes work), volumes (their bucket works).", "probe")
	descUnplaced     = desc("nomad_unplaced_allocations", "Allocations that can't be placed; absent while Nomad doesn't report them.")
	descStalled      = desc("nomad_starts_stalled", "1 if tasks have failed to start everywhere since the last one did; absent while Nomad doesn't report it.")
	descUnreachable  = desc("server_unreachable_services", "Services that users can't reach, because no gateway is connected to this server.")
	descHosts        = desc("ledger_hosts", "Hosts that are enrolled and not retired.")
	descSilent       = desc("server_silent_hosts", "Enrolled hosts that have sent this server no heartbeat for 5 s.")
	descOpen         = desc("ledger_open_leases", "Open leases.")
	descExposure     = desc("ledger_exposure_usd", "Maximum hourly cost of the open leases, excluding traffic and disk.")
	descWaiting      = desc("ledger_waiting", "Items that wait for an operator: admin commands, appeals, withdrawals.", "what")
	descWithdrawal   = desc("ledger_oldest_withdrawal_timestamp_seconds", "When the oldest open withdrawal was requested, Unix time; absent if none is open.")
	descCertificate  = desc("certificate_expiry_timestamp_seconds", "When a certificate expires, by its key in server.hcl, Unix time.", "file")
	descDiskSize     = desc("disk_size_bytes", "Size of the file system of data_dir.")
	descDiskFree     = desc("disk_free_bytes", "Free space on the file system of data_dir.")
	descDiskBackup   = desc("disk_next_backup_bytes", "Space that the next scheduled backup needs on the file system of data_dir; 0 if backups go elsewhere.")
	descDiskLeft     = desc("disk_left_seconds", "Time until the disk is full at the last day's growth rate; absent if usage isn't growing, and for the first 6 hours.")
	descBackupEvery  = desc("backup_interval_seconds", "Time between scheduled backups; absent without a backup block.")
	descBackupLast   = desc("backup_last_timestamp_seconds", "When the newest verified backup started, Unix time; absent if none is known.")
	descHistoryFails = desc("history_failing", "1 if compressing the journal, archiving it or finding it in the archive fails.")
	descBackupFails  = desc("backup_failing", "1 if the last scheduled backup failed.")
)

var figureDescs = []*prometheus.Desc{descNomad, descProbe, descUnplaced, descStalled, descUnreachable, descHosts, descSilent, descOpen, descExposure, descWaiting, descWithdrawal,
	descCertificate, descDiskSize, descDiskFree, descDiskBackup, descDiskLeft, descBackupEvery, descBackupLast, descBackupFails, descHistoryFails}

// collectFigures shows what the operators' alerts go by. What is unknown is absent.
func collectFigures(f overview.Figures, gauge func(*prometheus.Desc, float64, ...string)) {
	gauge(descNomad, truth(f.NomadUnreachable), "unreachable")
	gauge(descNomad, truth(f.NomadRefuses), "forbidden")
	gauge(descProbe, truth(f.NomadFailsProbe), "nomad")
	gauge(descProbe, truth(f.GatewayFailsProbe), "gateways")
	gauge(descProbe, truth(f.VolumesFailProbe), "volumes")
	if f.Unplaced != nil {
		gauge(descUnplaced, float64(*f.Unplaced))
	}
	if f.StartsStalled != nil {
		gauge(descStalled, truth(*f.StartsStalled))
	}
	gauge(descUnreachable, float64(f.UnreachableServices))
	if l := f.Ledger; l != nil {
		gauge(descProbe, truth(l.NoHostTakesWork), "hosts")
		gauge(descHosts, float64(l.Hosts))
		gauge(descSilent, float64(l.SilentHosts))
		gauge(descOpen, float64(l.OpenLeases))
		gauge(descExposure, float64(l.Exposure)/1e9)
		gauge(descWaiting, float64(l.Orders), "orders")
		gauge(descWaiting, float64(l.Appeals), "appeals")
		gauge(descWaiting, float64(l.Withdrawals), "withdrawals")
		if l.Withdrawals > 0 {
			gauge(descWithdrawal, float64(l.OldestWithdrawal)/1e3)
		}
	}
	for _, c := range f.Certificates {
		gauge(descCertificate, float64(c.NotAfter.Unix()), c.Key)
	}
	if d := f.Disk; d != nil {
		gauge(descDiskSize, float64(d.Size))
		gauge(descDiskFree, float64(d.Free))
		gauge(descDiskBackup, float64(d.NextBackup))
		if d.DaysLeft > 0 {
			gauge(descDiskLeft, d.DaysLeft*86400)
		}
	}
	gauge(descHistoryFails, truth(f.HistoryErr != nil))
	if b := f.Backups; b != nil {
		gauge(descBackupEvery, b.Every.Seconds())
		gauge(descBackupFails, truth(b.Err != nil))
		if !b.Last.IsZero() {
			gauge(descBackupLast, float64(b.Last.Unix()))
		}
	}
}
