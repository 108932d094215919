package gateway

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/loopback"
)

// These tests put real database servers behind the gateway, and their own clients in front.

// programs runs them as a user without privileges, in a directory of their own.
type programs struct {
	t          *testing.T
	dir        string
	addr, port string // for the server
}

func newPrograms(t *testing.T) *programs {
	t.Helper()
	if testing.Short() {
		t.Skip("takes too long for -short")
	}
	t.Parallel()
	p := &programs{t: t, dir: t.TempDir()}
	testkit.NoError(t, os.Chmod(filepath.Dir(p.dir), 0o711))
	testkit.NoError(t, os.Chmod(p.dir, 0o777))
	var err error
	p.addr, err = loopback.Reserve()
	testkit.NoError(t, err)
	_, p.port, _ = net.SplitHostPort(p.addr)
	return p
}

// command prepares a shell's command line. It skips the test if the line's program is missing.
func (p *programs) command(line string) *exec.Cmd {
	p.t.Helper()
	debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	ctx, cancel := context.WithTimeout(p.t.Context(), 3*time.Minute)
	p.t.Cleanup(cancel)
	shell := func(line string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, "bash", "-c", line)
		cmd.Dir, cmd.Env = p.dir, []string{"HOME=" + p.dir, "PATH=" + strings.Join(append([]string{os.Getenv("DATABASES_BIN")}, debian...), ":") + ":/usr/sbin:" + os.Getenv("PATH")}
		cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(syscall.SIGQUIT) }, time.Second
		if os.Geteuid() == 0 {
			cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
		}
		return cmd
	}
	if name := strings.Fields(line)[0]; shell("type "+name).Run() != nil {
		p.t.Skipf("needs %s", name)
	}
	return shell(line)
}

// want runs a line, which must print text; or succeed, if that is empty.
func (p *programs) want(text, line string) {
	p.t.Helper()
	if out, err := p.command(line).CombinedOutput(); !strings.Contains(string(out), text) || text == "" && err != nil {
		p.t.Errorf("%s: got %q, %v, want %q", line, out, err, text)
	}
}

// serve starts a server, and waits until the line ready succeeds.
func (p *programs) serve(line, ready string) {
	p.t.Helper()
	cmd := p.command(line)
	cmd.Stderr = p.t.Output()
	testkit.NoError(p.t, cmd.Start())
	p.t.Cleanup(func() { _ = cmd.Wait() })
	testkit.Until(p.t, time.Minute, "the start of "+line, func() bool { return p.command(ready).Run() == nil })
}

func TestPsql(t *testing.T) {
	p := newPrograms(t)
	p.want("", "initdb -N -D data -U app -A scram-sha-256 --pwfile <(echo secret)")
	p.want("", "openssl req -x509 -newkey rsa:2048 -nodes -keyout data/server.key -out data/server.crt -subj /CN="+address)
	p.serve("postgres -D data -k '' -c ssl=on -h 127.0.0.1 -p "+p.port, "pg_isready -h 127.0.0.1 -p "+p.port)
	f, port := startTCP(t, p.addr, (*Streams).ServeTCP)
	psql := func(more, sql string) string {
		return "psql -XAt 'hostaddr=127.0.0.1 user=app password=secret dbname=postgres host=" + address + " port=" + port + " " + more + "' -c '" + sql + "'"
	}
	p.want("1234321", psql("", "select 1111 * 1111"))
	if p.command("psql -V | grep -qE ' 1[0-6]\\.'").Run() != nil {
		p.want("1234321", psql("sslmode=require sslnegotiation=direct", "select 1111 * 1111"))
	}
	p.want("password authentication failed", psql("password=wrong", ""))
	p.want("FATAL:  joule gateway: this gateway needs TLS", psql("sslmode=disable", ""))
	p.want(`FATAL:  joule gateway: no service is called "typo.run.example"`, psql("host=typo.run.example", ""))
	p.want("canceling statement due to user request", psql("", "select pg_sleep(60)")+" & until "+
		psql("", "select wait_event from pg_stat_activity")+" | grep PgSleep; do :; done; kill -INT $!; wait")

	own := psql("sslmode=verify-full sslrootcert=data/server.crt channel_binding=require", "select 1111 * 1111")
	p.want("certificate verify failed", own)
	f.rules(func(s *joulev1.Service) { s.Passthrough = true })
	p.want("1234321", own)
}

func TestRedisCLI(t *testing.T) {
	p := newPrograms(t)
	// This is the server under another name. Debian packs it with the client, and without a service.
	p.serve("redis-check-rdb -v; exec -a redis-server redis-check-rdb --save '' --bind 127.0.0.1 --port "+p.port, "redis-cli -p "+p.port+" ping")
	_, port := startTCP(t, p.addr, (*Streams).ServeTCP)
	cli := "redis-cli -p " + port
	p.want("PONG", cli+" --tls --insecure --sni "+address+" ping")
	p.want("give redis-cli --sni NAME", cli+" --tls --insecure ping")
	p.want("ERR joule gateway: this gateway needs TLS", cli+" ping")
}

func TestMySQLClients(t *testing.T) {
	for server, c := range map[string]struct{ install, client, plain string }{
		"mariadbd": {"mariadb-install-db --no-defaults --skip-test-db --innodb-log-file-size=4M", "mariadb --no-defaults --ssl --skip-ssl-verify-server-cert", "--skip-ssl"},
		"mysqld":   {"mysql_config_editor -V && mysqld --no-defaults --initialize-insecure", "mysql --no-defaults", "--ssl-mode=DISABLED"},
	} {
		t.Run(server, func(t *testing.T) {
			p := newPrograms(t)
			p.want("", c.install+" --datadir=$PWD/data")
			testkit.NoError(t, os.WriteFile(filepath.Join(p.dir, "init"), []byte("create database shop;\ncreate user probe;\ncreate user app identified by 'secret';\ngrant all on shop.* to app;\n"), 0o644))
			p.serve(server+" --no-defaults --datadir=$PWD/data --socket=$PWD/s --init-file=$PWD/init --loose-mysqlx=0 --loose-innodb-log-file-size=4M --bind-address=127.0.0.1 --port="+p.port,
				c.client+" -S s -u probe -e 'do 1'")
			_, port := startTCP(t, p.addr, (*Streams).ServeMySQL)
			client := c.client + " -h 127.0.0.1 -P " + port + " -D shop -e 'select database(), current_user()' "
			p.want("shop\tapp@%", client+"-psecret -u app@serve.llm.acme")
			p.want("shop\tapp@%", client+"-psecret -u app@"+address) // MySQL has the password in its cache now
			if server == "mysqld" {
				p.want("shop\tapp@%", client+"-psecret -u app --tls-sni-servername="+address)
			}
			p.want("Access denied for user 'app'", client+"-pwrong -u app@"+address)
			p.want("--user USER@GROUP.JOB.NAMESPACE", client+"-psecret -u app")
			p.want(`no service is called "typo.run.example"`, client+"-psecret -u app@typo")
			p.want("this gateway needs TLS", client+c.plain)
		})
	}
}
