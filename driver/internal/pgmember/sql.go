package pgmember

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// queryLimit bounds a statement of the supervisor, unless its context ends earlier.
const queryLimit = time.Minute

// session is a connection that opens when it is needed, and closes after an error.
type session struct {
	conninfo string
	conn     *pgconn.PgConn
}

// localSession returns a superuser's session with a server of this task. Its commits wait for no standby.
func localSession(socketDir string) *session {
	options := adminOptions + " -c synchronous_commit=local -c search_path=pg_catalog -c standard_conforming_strings=on" +
		" -c log_statement=none -c log_min_error_statement=panic -c log_min_duration_statement=-1" // it sets a password
	return &session{conninfo: fmt.Sprintf("host=%s user=postgres dbname=postgres application_name=joule default_transaction_isolation='read committed' options='%s'", socketDir, options)}
}

// databaseSession is localSession for another database than "postgres".
func databaseSession(socketDir, name string) *session {
	s := localSession(socketDir)
	s.conninfo += " dbname=" + conninfoValue(name)
	return s
}

func conninfoValue(text string) string {
	return "'" + strings.NewReplacer(`\`, `\\`, "'", `\'`).Replace(text) + "'"
}

func (s *session) open(ctx context.Context) (err error) {
	if s.conn == nil {
		s.conn, err = pgconn.Connect(ctx, s.conninfo)
	}
	return err
}

func (s *session) close() {
	if s.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = s.conn.Close(ctx) // the server may be gone
	s.conn = nil
}

// rows runs statements, and returns the rows of all of them. NULL is "".
func (s *session) rows(ctx context.Context, sql string) ([][]string, error) {
	ctx, cancel := context.WithTimeout(ctx, queryLimit)
	defer cancel()
	if err := s.open(ctx); err != nil {
		return nil, err
	}
	results, err := s.conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		s.close()
		return nil, err
	}
	var rows [][]string
	for _, result := range results {
		for _, values := range result.Rows {
			row := make([]string, len(values))
			for i, value := range values {
				row[i] = string(value)
			}
			rows = append(rows, row)
		}
	}
	return rows, nil
}

func (s *session) exec(ctx context.Context, sql string) error {
	_, err := s.rows(ctx, sql)
	return err
}

// value returns the first value of the first row, or "" if there is none.
func (s *session) value(ctx context.Context, sql string) (string, error) {
	rows, err := s.rows(ctx, sql)
	if len(rows) == 0 {
		return "", err
	}
	return rows[0][0], nil
}

// checkpoint has the member's server make a checkpoint. That only saves time or space, so it may fail.
func checkpoint(ctx context.Context) {
	db := localSession(runDir)
	defer db.close()
	_ = db.exec(ctx, "checkpoint")
}
