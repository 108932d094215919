package postgres

import (
	"context"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/refusal"
)

// lookLimit bounds a look at what a change loses. A change must be possible while queries fail, as for lack of memory.
const lookLimit = 30 * time.Second

// slotsSQL selects the replication slots that aren't the copies' own. Only the primary has them.
const slotsSQL = `select slot_name || ' (' || slot_type || ')' from pg_replication_slots where not temporary and slot_name !~ '^copy_' order by 1`

// lostSlots says which replication slots end with the primary, or returns "".
func (d *Database) lostSlots(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	slots, err := d.query(ctx, slotsSQL)
	if err != nil {
		d.Say("warning: any replication slots are lost, and they can't be listed: " + err.Error())
	}
	if len(slots) == 0 {
		return ""
	}
	return "the replication slots " + strings.Join(slots, ", ") + ", with the changes that their consumers haven't read"
}

// confirmSlots refuses to replace a primary that has replication slots, unless that is confirmed.
func (d *Database) confirmSlots(ctx context.Context) error {
	if d.Confirmed {
		return nil
	}
	lost := d.lostSlots(ctx)
	if lost == "" {
		return nil
	}
	return fail(refusal.ExitConflict, "drop the slots once their consumers have caught up, or add --yes", "nothing was changed: %s would lose %s", d.Name, lost)
}

// warnOfSlots names the replication slots that are about to end with the primary.
func (d *Database) warnOfSlots(ctx context.Context) {
	if lost := d.lostSlots(ctx); lost != "" {
		d.Say("warning: " + d.Name + " loses " + lost)
	}
}

// checkNewPrimary refuses, or warns of, what a database loses when a new copy becomes its primary.
func (d *Database) checkNewPrimary(ctx context.Context) error {
	if d.Confirmed {
		d.warnOfSlots(ctx)
	} else if err := d.confirmSlots(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	if err := d.warnOfUnloggedTables(ctx); err != nil {
		d.Say("warning: any unlogged tables will be empty, and they can't be listed: " + err.Error())
	}
	return nil
}
