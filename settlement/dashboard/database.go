package dashboard

import (
	"cmp"

	"github.com/joulecloud/joule/internal/dbstatus"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// database is what the members of a PostgreSQL job say of themselves.
type database struct {
	Copies            []databaseCopy
	Backup, Rehearsed string
}

type databaseCopy struct {
	dbstatus.Member
	Pool *joulev1.PoolMember
}

// database returns nil if a job is no running database.
func (v *visit) database(job *joulev1.Job) *database {
	if len(job.GetPrivateNames()) == 0 {
		return nil
	}
	pool, _ := attempt(v, v.api.GetPool, &joulev1.GetPoolRequest{Customer: v.Customer, Job: job.Name})
	out := &database{Backup: "not known without a primary"}
	var all dbstatus.Database
	for _, p := range pool.GetMembers() {
		if m, ok := dbstatus.Parse(p.GetStatus()); ok && p.State != "silent" {
			out.Copies, all = append(out.Copies, databaseCopy{m, p}), append(all, m)
		}
	}
	if len(all) == 0 {
		return nil
	}
	if last := all.Rehearsed(); !last.IsZero() {
		out.Rehearsed = dbstatus.When(last)
	}
	switch primary := all.Primary(); {
	case primary == nil:
	case !primary.HasBucket:
		out.Backup = "none: it has no bucket"
	case primary.Backup.IsZero():
		out.Backup = "none from this primary yet"
	default:
		out.Backup = dbstatus.When(primary.Backup)
		out.Rehearsed = cmp.Or(out.Rehearsed, "not yet")
	}
	return out
}
