// Package vitals measures what can run out on a server's own machine: disk space and the
// lifetimes of certificates. Alerts and metrics show the same Report.
package vitals

import "time"

// Report is the state of one server's machine.
type Report struct {
	Disk         *Disk // nil: it can't be measured
	Certificates []Certificate
	Backups      *Backups // nil: this server has no schedule
	HistoryErr   error    // of compressing the journal, or of its archive
}

// Backups is how a server's scheduled backups are doing.
type Backups struct {
	Every time.Duration
	Last  time.Time // of the newest verified one; zero: none is known
	Err   error     // of the last attempt
}
