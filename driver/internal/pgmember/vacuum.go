package pgmember

import (
	"context"
	"fmt"
	"os"
	"regexp"

	"github.com/joulecloud/joule/internal/pgrules"
)

// vacuumFull matches a VACUUM FULL, and its list of tables.
var vacuumFull = regexp.MustCompile(`(?is)^\s*vacuum\s*(?:\([^)]*\bfull\s*(?:true|on|1)?\s*(?:,[^)]*)?\)|full\b(?:\s+(?:freeze|verbose|analy[sz]e)\b)*)\s*(.*?)[\s;]*$`)

// namedTablesSQL takes a list of tables, and returns their IDs as an array. It must call no function of an app's.
const namedTablesSQL = `set search_path = public;
	select array(select pg_catalog.to_regclass(pg_catalog.btrim(name))::pg_catalog.oid from pg_catalog.string_to_table(%s, ',') name);
	reset search_path`

// largeTablesSQL takes that array, which is empty for all tables, and a size. For each table above that size, it
// returns the name, and a query that estimates the new files: the rows, and the same share of the indexes.
const largeTablesSQL = `with named as (select unnest(%[1]s::oid[]) id)
	select oid::regclass, format('select (coalesce(sum(28::bigint + %%s), 0) * %%s)::bigint from only %%s',
		(select string_agg(format('coalesce(pg_column_size(%%I), 0)', attname), ' + ') from pg_attribute where attrelid = c.oid and attnum > 0 and not attisdropped),
		pg_total_relation_size(oid)::numeric / greatest(pg_table_size(oid), 1), oid::regclass)
	from pg_class c where relkind in ('r', 'm') and pg_total_relation_size(oid) > %[2]d
		and (%[1]s = '{}' or oid in (select id from named union select relid from named, pg_partition_tree(id)))`

// checkVacuumFits refuses a VACUUM FULL whose new files the disk has no room for. If it can't tell, the guard ends a
// VACUUM FULL that gets too large.
func checkVacuumFits(ctx context.Context, sql string) error {
	match := vacuumFull.FindStringSubmatch(sql)
	if match == nil {
		return nil
	}
	used, err := measure(ctx)
	if err != nil {
		return err
	}
	room := disk().RewriteRoom(used)
	db := databaseSession(runDir, os.Getenv("PGDATABASE"))
	defer db.close()
	named, _ := db.value(ctx, fmt.Sprintf(namedTablesSQL, literal(match[1])))
	tables, _ := db.rows(ctx, fmt.Sprintf(largeTablesSQL, literal(named), room)) // both fail for a wrong name, which psql reports
	var largest string
	var need int64
	for _, table := range tables {
		size, _ := db.value(ctx, table[1]) // it may take too long
		if number(size) > need {
			largest, need = table[0], number(size)
		}
	}
	if need <= room {
		return nil
	}
	return fmt.Errorf("nothing was changed: VACUUM FULL needs about %d MiB for a new copy of %s, and the disk has room for %d MiB. First run `joule db scale %s --disk %d`",
		need/pgrules.MiB+1, largest, room/pgrules.MiB, os.Getenv("NOMAD_JOB_ID"), disk().SizeForRewrite(used, need)/pgrules.MiB)
}
