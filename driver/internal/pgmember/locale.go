package pgmember

import (
	"context"
	"fmt"
	"log"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/dbstatus"
	"github.com/joulecloud/joule/internal/pgrules"
)

// textRules say how a new database sorts and stems text.
type textRules struct {
	locales [][]string // initdb's arguments. The first that work are used
	stems   bool
}

// stockRules returns the rules of the image `postgres`. Other images lack its locale, and hosts differ in their locales,
// so those get ICU's version of it.
func stockRules() textRules {
	rules := textRules{stems: true}
	if lang := os.Getenv("LANG"); strings.HasPrefix(lang, "en_US.") {
		rules.locales = [][]string{{"--locale=" + lang}}
	}
	rules.locales = append(rules.locales, []string{"--locale=C.UTF-8", "--locale-provider=icu", "--icu-locale=en-US"}, []string{"--locale=C.UTF-8"})
	return rules
}

// rulesSQL works with each name that the column of ICU's locale has had.
const rulesSQL = `select datcollate, datctype, datlocprovider, coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale'),
	(pg_stat_file('` + stemsName + `', true)).size is not null from pg_database d where datname = 'postgres'`

// rulesOf returns the rules of another server. Its dump doesn't have them for the databases that initdb makes.
func rulesOf(ctx context.Context, host string) (textRules, error) {
	db := localSession(host)
	db.conninfo += " sslmode=disable password=" + conninfoValue(item("password"))
	defer db.close()
	rows, err := db.rows(ctx, rulesSQL)
	if err != nil {
		return textRules{}, err
	}
	row := rows[0]
	locale := []string{"--locale=C", "--lc-collate=" + row[0], "--lc-ctype=" + row[1]}
	if row[2] == "i" {
		locale = append(locale, "--locale-provider=icu", "--icu-locale="+row[3])
	}
	return textRules{locales: [][]string{locale}, stems: row[4] == "t"}, nil
}

// initdb makes an empty database in newDir.
func (r textRules) initdb(ctx context.Context) (err error) {
	for _, locale := range r.locales {
		args := append([]string{"-D", newDir, "-U", "postgres", "--pwfile=" + secretsDir + "/password", "-A", "scram-sha-256",
			"-E", "UTF8", "--data-checksums", fmt.Sprint("--wal-segsize=", pgrules.SegmentBytes/pgrules.MiB)}, locale...)
		err = execute(command(ctx, "initdb", args...)) // after a failure, it removes what it has made
		if err == nil {
			break
		}
		log.Printf("initdb %s: %v", strings.Join(locale, " "), err)
	}
	if err != nil || !r.stems {
		return err
	}
	return write(filepath.Join(newDir, stemsName), "english")
}

// keepTextSearch adds to the customer's settings that data of release 0.5 or before goes on without stemming.
func keepTextSearch(dir string, customers pgrules.Settings) pgrules.Settings {
	if exists(filepath.Join(dir, stemsName)) {
		return customers
	}
	settings := pgrules.Settings{"default_text_search_config": "pg_catalog.simple"}
	maps.Copy(settings, customers)
	return settings
}

// checkCollation reports databases whose indexes were sorted by another version of the C library or of ICU.
func (s *supervisor) checkCollation(ctx context.Context) {
	if time.Since(s.collationCheckedAt) < time.Minute {
		return
	}
	s.collationCheckedAt = time.Now()
	names, err := s.db.value(ctx, `select string_agg(datname, ', ') from pg_database
		where datcollversion <> pg_database_collation_actual_version(oid)`)
	if err != nil {
		log.Print("the collations can't be checked: ", err)
		return
	}
	s.status.fault(dbstatus.FaultCollation, "its image has another version of the collation of", names)
}
