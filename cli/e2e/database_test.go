package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/demo/database"
	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// postgres is jobs/postgres.nomad.hcl on three hosts that can be cut off.
type postgres struct {
	*testing.T
	*database.Database
	f *fixture
}

func needsPostgres(t *testing.T) {
	t.Helper()
	skipIfShort(t)
	if _, err := database.Program("postgres"); err != nil {
		t.Skip("needs PostgreSQL: ", err)
	}
}

// startPostgres gives flags to `nomad job run`.
func startPostgres(t *testing.T, flags ...string) *postgres {
	t.Helper()
	needsPostgres(t)
	besideOthers(t)
	cfg := devcluster.Config{GatewayDomain: gatewayDomain, GatewayTCP: true}
	for i := range 3 {
		cfg.Hosts = append(cfg.Hosts, devcluster.HostSpec{Name: fmt.Sprint("h", i), Supplier: fmt.Sprint("lab", i), Class: "crowd", OwnNetwork: true})
	}
	f := ownCluster(t, cfg)
	db, err := database.Submit(t.Context(), f.cluster, f.programs.Nomad, t.TempDir(), append(flags, "-var", "max_lag=2MB")...)
	succeed(t, err)
	p := &postgres{t, db, f}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(p.logs())
		}
	})
	return p
}

func (p *postgres) logs() (all string) {
	for _, file := range database.TaskLogs(p.f.dir, "postgres.stderr.*") {
		text, _ := os.ReadFile(file)
		all += file + "\n" + string(text)
	}
	return all
}

func (p *postgres) whole() []*joulev1.PoolMember {
	p.Helper()
	members, err := p.AwaitWhole(p.Context())
	succeed(p.T, err)
	return members
}

func (p *postgres) host(m *joulev1.PoolMember) *devcluster.Host {
	return p.f.cluster.Hosts[slices.IndexFunc(p.f.cluster.Hosts, func(h *devcluster.Host) bool { return h.Name == m.Host })]
}

// session connects to one member's server, and returns what runs statements there.
func (p *postgres) session(m *joulev1.PoolMember) func(sql string) {
	p.Helper()
	tasks, err := p.host(m).Hostd().Tasks(p.Context())
	succeed(p.T, err)
	for _, task := range tasks {
		if task.LeaseID != m.LeaseId {
			continue
		}
		c, err := database.ConnectMember(p.Context(), task.Pid)
		succeed(p.T, err)
		p.Cleanup(func() { _ = c.Close(p.Context()) })
		return func(sql string) {
			p.Helper()
			ctx, cancel := context.WithTimeout(p.Context(), time.Minute)
			defer cancel()
			succeed(p.T, c.Exec(ctx, sql).Close())
		}
	}
	p.Fatalf("no task has %v", m)
	return nil
}

// shows waits until `joule pool status` matches, and returns the submatches.
func (p *postgres) shows(format string, args ...any) (match []string) {
	p.Helper()
	want := regexp.MustCompile(fmt.Sprintf(format, args...))
	eventually(p.T, time.Minute, want.String(), func() error {
		cmd := exec.CommandContext(p.Context(), p.f.programs.Joule, "pool", "status", database.Job)
		cmd.Env = p.f.cluster.Env()
		out, _ := cmd.CombinedOutput()
		if match = want.FindStringSubmatch(string(out)); match == nil {
			time.Sleep(300 * time.Millisecond)
			return fmt.Errorf("it shows\n%s", out)
		}
		return nil
	})
	return match
}

// The replication password changes behind the job's back. The primary, which has records that no
// standby got, then loses its slot and comes back by pg_rewind. Until then it counts as no standby.
func TestPostgresPrimaryComesBack(t *testing.T) {
	p := startPostgres(t)
	old := p.whole()[0]
	watch, err := p.Watch(t.Context())
	succeed(t, err)
	diverged := p.shows(`copy (\w+): primary`)[1]
	sql := p.session(old)
	sql("alter role replicator password 'another'")
	sql("select pg_terminate_backend(pid) from pg_stat_replication")
	p.shows("(?s)(the primary refuses the replication password.*){2}")
	sql("set synchronous_commit = local; create table diverged ()")
	_, err = p.f.cluster.API.MoveSlot(t.Context(), &joulev1.MoveSlotRequest{Job: database.Job})
	succeed(t, err)
	succeed(t, p.SetVariable(t.Context(), "replication_password", `it's: \ "new" $x`))
	p.whole()
	// A machine that stalls for seconds cuts pg_rewind's connection. The job then makes a new copy.
	if !regexp.MustCompile(`pg_rewind: (Done!|error: .*server closed the connection)`).MatchString(p.logs()) {
		t.Error("the old primary wasn't rewound")
	}
	if line := regexp.MustCompile(`"synchronous_standby_names" changed to .*` + diverged).FindString(p.logs()); line != "" {
		t.Errorf("commits waited for the copy that had diverged: %s", line)
	}
	_, err = p.Query(t.Context(), "create table diverged ()")
	succeed(t, err)
	h, err := watch.Finish(t.Context())
	if err != nil || h.Lost() > 0 || h.TwoPrimaries() > 0 || len(h.Primaries) < 2 || len(h.Acknowledged) == 0 {
		t.Errorf("got %+v, %v", h, err)
	}
	p.outlivesNomadStop()
}

// The job file has no guard, and after a stop its members find their copies on the hosts.
func (p *postgres) outlivesNomadStop() {
	jobs, in := p.f.cluster.NomadAPI.Jobs(), &api.WriteOptions{Namespace: database.Customer}
	job, _, err := jobs.Info(database.Job, &api.QueryOptions{Namespace: database.Customer})
	succeed(p.T, err)
	stop := exec.CommandContext(p.Context(), p.f.programs.Nomad, "job", "stop", "-detach", database.Job)
	stop.Env = p.f.cluster.FrontEnv(database.Customer)
	_, err = outcomeIs(stop, 0, "")
	succeed(p.T, err)
	eventually(p.T, time.Minute, "end of the members", func() error {
		pool, _ := p.f.cluster.API.GetPool(p.Context(), &joulev1.GetPoolRequest{Customer: database.Customer, Job: database.Job})
		if len(pool.GetMembers()) > 0 {
			return fmt.Errorf("%v are left", pool.Members)
		}
		return nil
	})
	_, _, err = jobs.Register(job, in)
	succeed(p.T, err)
	p.whole()
	_, err = p.Query(p.Context(), "table diverged")
	succeed(p.T, err)
}

// A standby that lacks commits doesn't take over, even as the last member, until its customer says so.
func TestPostgresStandbyTooFarBehind(t *testing.T) {
	// A standby whose replay is paused can't reconnect, so the primary must not drop it for being slow.
	p := startPostgres(t, "-var", "standby_timeout=10min")
	members := p.whole()
	slow := members[2]
	p.session(slow)("select pg_wal_replay_pause()")
	p.session(members[0])("create table big as select generate_series(1, 100000)")
	name := p.shows(`L%d: copy (\w+): can't take over yet: it was last seen \d{4} KiB behind`, slow.LeaseId)[1]
	for _, m := range []*joulev1.PoolMember{members[1], members[0]} {
		succeed(t, p.host(m).PowerOff())
	}
	p.shows(`L%d: copy \w+: can't take over: it was last seen \d{4} KiB behind; copies with every commit: \w+ \w+;`, slow.LeaseId)
	if _, err := p.f.cluster.API.MoveSlot(t.Context(), &joulev1.MoveSlotRequest{Job: database.Job, ToLease: slow.LeaseId}); err == nil {
		t.Fatal("it was promoted")
	}

	succeed(t, p.SetVariable(t.Context(), "take_over", name))
	p.shows(`L%d: copy \w+: primary; commits wait for a standby`, slow.LeaseId)
	for _, m := range members[:2] {
		succeed(t, p.host(m).Agent.Start())
	}
	p.whole()
	_, err := p.Query(t.Context(), "create table again ()")
	succeed(t, err)
}
