// Package database runs jobs/postgres.nomad.hcl on a development cluster, writes to it, and
// records what was acknowledged and who was a primary when. The demo, the torture and the
// end-to-end tests break the cluster meanwhile.
package database

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/jobs"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// The job, and whose it is.
const (
	Job      = "postgres"
	Customer = "acme"
)

// Program finds one of PostgreSQL's programs where tasks without an image do.
func Program(name string) (string, error) {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if len(found) == 0 {
		return "", errors.New("needs PostgreSQL 15 or later in /usr/lib/postgresql: apt-get install postgresql")
	}
	return filepath.Join(filepath.Dir(found[len(found)-1]), name), nil
}

// Database is the job on a cluster whose gateway has a TCP port.
type Database struct {
	Password string

	cluster   *devcluster.Cluster
	variables map[string]string
}

// Submit runs the job with the nomad program, on the hosts' own PostgreSQL. Its file goes into dir.
func Submit(ctx context.Context, c *devcluster.Cluster, nomad, dir string, flags ...string) (*Database, error) {
	d := &Database{Password: rand.Text(), cluster: c, variables: map[string]string{"replication_password": rand.Text()}}
	file, err := jobs.Write(jobs.PostgresFile, dir)
	if err = errors.Join(err, d.SetVariable(ctx, "password", d.Password)); err != nil {
		return nil, err
	}
	args := append([]string{"job", "run", "-detach", "-namespace", Customer, "-var", "image=", "-var", "public=true"}, flags...)
	cmd := exec.CommandContext(ctx, nomad, append(args, file)...)
	cmd.Env = c.FrontEnv(Customer)
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("nomad job run: %w: %s", err, out)
	}
	return d, nil
}

// Created returns the database that `joule db create` has made under the name Job, with --public.
func Created(c *devcluster.Cluster, password string) *Database {
	return &Database{Password: password, cluster: c}
}

// SetVariable changes an item of the job's Nomad variable.
func (d *Database) SetVariable(ctx context.Context, key, value string) error {
	d.variables[key] = value
	_, _, err := d.cluster.NomadAPI.Variables().Update(&api.Variable{Namespace: Customer, Path: "nomad/jobs/" + Job, Items: d.variables},
		(&api.WriteOptions{Namespace: Customer}).WithContext(ctx))
	return err
}

// AwaitWhole waits for a primary with two synchronous standbys, and returns these three.
func (d *Database) AwaitWhole(ctx context.Context) ([]*joulev1.PoolMember, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	var last []*joulev1.PoolMember
	for ; ctx.Err() == nil; demo.Sleep(ctx, 200*time.Millisecond) {
		r, err := d.cluster.API.GetPool(ctx, &joulev1.GetPoolRequest{Customer: Customer, Job: Job})
		if err != nil {
			continue
		}
		last = r.Members
		var whole []*joulev1.PoolMember
		for _, m := range last {
			if m.State == "active" && strings.Contains(m.GetStatus(), ": primary") || m.State == "standing by" && strings.Contains(m.GetStatus(), "synchronous standby") {
				whole = append(whole, m)
			}
		}
		if len(whole) == 3 && whole[0].Slot != 0 {
			return whole, nil
		}
	}
	return nil, fmt.Errorf("the database hasn't three good copies: %w: %v", ctx.Err(), last)
}

// Conninfo leads a client through the gateway, whose address it must be given besides.
func (d *Database) Conninfo() string {
	_, port, _ := net.SplitHostPort(d.cluster.Gateway.TCP)
	return fmt.Sprintf("host=db--%s--%s.%s port=%s user=postgres dbname=postgres password=%s sslmode=verify-full sslrootcert=%s",
		Job, Customer, d.cluster.Gateway.Domain, port, d.Password, d.cluster.GatewayCAFile())
}

func (d *Database) connect(ctx context.Context) (*pgconn.PgConn, error) {
	cfg, err := pgconn.ParseConfig(d.Conninfo())
	if err != nil {
		return nil, err
	}
	cfg.LookupFunc = func(context.Context, string) ([]string, error) { return []string{d.cluster.Gateway.TCP}, nil }
	return pgconn.ConnectConfig(ctx, cfg)
}

// Query runs a statement through the gateway, and returns its rows.
func (d *Database) Query(ctx context.Context, sql string) ([][][]byte, error) {
	c, err := d.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close(ctx) }()
	return query(ctx, c, sql)
}

// ConnectMember connects to the server in the task with that process id, past gateway and relay.
func ConnectMember(ctx context.Context, pid int) (*pgconn.PgConn, error) {
	return pgconn.Connect(ctx, fmt.Sprintf("host=/proc/%d/root/dev/shm port=5432 user=postgres dbname=postgres", pid))
}

func query(ctx context.Context, c *pgconn.PgConn, sql string) ([][][]byte, error) {
	r := c.ExecParams(ctx, sql, nil, nil, nil, nil).Read()
	return r.Rows, r.Err
}

// TaskLogs returns the log files of that name on all hosts of the cluster in dir.
func TaskLogs(dir, name string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, "*", "nomad", "alloc", "*", "alloc", "logs", name))
	return files
}

// KeepLogs copies the members' logs, which end with the cluster.
func KeepLogs(dir, to string) {
	for i, file := range TaskLogs(dir, "postgres.stderr.*") {
		if text, err := os.ReadFile(file); err == nil {
			_ = os.WriteFile(filepath.Join(to, fmt.Sprintf("postgres-%d.log", i+1)), text, 0o644)
		}
	}
}
