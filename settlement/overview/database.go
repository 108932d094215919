package overview

import (
	"fmt"
	"time"

	"github.com/joulecloud/joule/internal/dbstatus"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// databaseMembersMax bounds the leases of one job whose status is read.
const databaseMembersMax = 16

// addMember adds what a lease's task says of itself, if it is a connected member of a database.
func (o *Overview) addMember(j *job, p ledger.Pace) {
	if j.tasks.active+j.tasks.standby > databaseMembersMax || o.isSilent(p.Host) {
		return
	}
	report, _ := o.src.Witness.LastReport(p.Lease)
	if m, ok := dbstatus.Parse(report.Status); ok {
		j.database = append(j.database, m)
	}
}

// databaseFindings returns a condition for each kind of problem that a job's database has, the most urgent first.
func (w *workload) databaseFindings(j *job) (conditions []*joulev1.Condition, codes []string) {
	seen := map[string]bool{}
	for _, p := range j.database.Problems(time.UnixMilli(int64(w.now))) {
		if seen[p.Code] {
			continue
		}
		seen[p.Code] = true
		c := condition(warning, p.Summary, p.Detail, fmt.Sprintf("`joule db status %s` shows each copy and the backups.", phrase(j.name)))
		if p.Down {
			c.Severity = critical
		}
		conditions, codes = append(conditions, c), append(codes, p.Code)
	}
	return conditions, codes
}
