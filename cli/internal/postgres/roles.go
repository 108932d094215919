package postgres

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/url"
	"strings"
)

// quietSQL keeps passwords out of the log, and the apps' own functions out of a superuser's session.
const quietSQL = "set log_statement = none; set log_min_error_statement = panic; set lock_timeout = '30s'; set search_path = pg_catalog;\n"

// ResetPassword gives the role postgres the password in the variable. Somebody else's backups bring their own.
func (d *Database) ResetPassword(ctx context.Context) error {
	_, err := d.query(ctx, quietSQL+"\\set password `cat /secrets/password`\nalter role postgres password :'password';\n")
	return err
}

// prepareSQL makes the role "app", which owns whatever apps create, so that a worker can use the tables of a migration.
// Apps share the database "app". If tables were loaded into the database "postgres" before, they share that one.
const prepareSQL = quietSQL + `select 'create role app' where to_regrole('app') is null \gexec
select case when exists (select from pg_stat_user_tables)
	then 'grant create on database postgres to app; grant create on schema public to app' else 'create database app owner app' end
where not exists (select from pg_database where datname = 'app') and not has_database_privilege('app', 'postgres', 'create') \gexec
`

// Prepare makes the apps' role and database, unless they exist.
func (d *Database) Prepare(ctx context.Context) error {
	_, err := d.query(ctx, prepareSQL)
	return err
}

// handOverSQL opens the apps' database. Until the first app has a role, `joule db connect` is a superuser, so this
// gives the role "app" what the superuser has created. Extensions keep their objects, and tables their sequences.
const handOverSQL = `select coalesce((select datname from pg_database where datname = 'app'), 'postgres') as apps \gset
\connect :apps
` + quietSQL + `select format('alter %s %s owner to app', object.type, object.identity)
from (select tableoid, oid, nspowner from pg_namespace
	union all select tableoid, oid, relowner from pg_class where relkind in ('r', 'p', 'v', 'm', 'f', 'S')
	union all select tableoid, oid, proowner from pg_proc
	union all select tableoid, oid, typowner from pg_type where typtype in ('e', 'd', 'r') or typrelid in (select oid from pg_class where relkind = 'c')
) created (class, id, owner), pg_identify_object(class, id, 0) object
where not exists (select from pg_auth_members where roleid = 'app'::regrole)
	and id >= 16384 and owner = 'postgres'::regrole and coalesce(object.schema, object.identity) !~ '^pg_'
	and not exists (select from pg_depend where (classid, objid, objsubid) = (class, id, 0)
		and (deptype = 'e' or deptype in ('a', 'i') and object.type = 'sequence')) \gexec
`

// grantSQL takes a role and its password, and prints the name of the apps' database. An import may have created the role.
const grantSQL = `select 'create role %[1]s' where to_regrole('%[1]s') is null \gexec
grant app to %[1]s;
alter role %[1]s login password '%[2]s';
alter role %[1]s set role = app;
select current_database();
`

// Grant gives an app a role of its own, and returns its DATABASE_URL. The result is the same every time.
func (d *Database) Grant(ctx context.Context, appName string) (string, error) {
	if err := d.CheckRunning(); err != nil {
		return "", err
	}
	role := "app_" + strings.ReplaceAll(appName, "-", "_")
	mac := hmac.New(sha256.New, []byte(d.Items["password"]))
	mac.Write([]byte(role))
	password := fmt.Sprintf("%x", mac.Sum(nil)[:16])
	database, err := d.query(ctx, prepareSQL+handOverSQL+fmt.Sprintf(grantSQL, role, password))
	if err != nil {
		return "", err
	}
	if len(database) != 1 {
		return "", fmt.Errorf("the primary of %s didn't name the apps' database (got %q)", d.Name, database)
	}
	u := url.URL{Scheme: "postgres", User: url.UserPassword(role, password), Host: PrivateName(d.Name) + ":5432", Path: database[0], RawQuery: "sslmode=disable"}
	return u.String(), nil
}
