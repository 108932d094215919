package e2e

import (
	"crypto/rand"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/jobs"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// redisPool is jobs/redis.nomad.hcl on three suppliers' hosts.
type redisPool struct {
	*testing.T
	f        *fixture
	password string
}

func (r redisPool) submit(generation int) {
	r.Helper()
	file, err := jobs.Write(jobs.RedisFile, r.TempDir())
	succeed(r.T, err)
	cmd := exec.CommandContext(r.Context(), r.f.programs.Nomad, "job", "run", "-detach", "-namespace", "acme",
		"-var", "image=", "-var", "public=true", "-var", fmt.Sprint("generation=", generation), file)
	cmd.Env = r.f.cluster.FrontEnv("acme")
	if out, err := cmd.CombinedOutput(); err != nil {
		r.Fatalf("%v: %s", err, out)
	}
}

// answers sends commands through the gateway, until their replies are the wanted ones.
func (r redisPool) answers(commands, want string) {
	r.Helper()
	c := r.f.cluster
	host, port, _ := net.SplitHostPort(c.Gateway.TCP)
	eventually(r.T, time.Minute, commands, func() error {
		cmd := exec.CommandContext(r.Context(), "redis-cli", "--tls", "--cacert", c.GatewayCAFile(), "-h", host, "-p", port, "--sni", "db--redis--acme."+c.Gateway.Domain)
		cmd.Env, cmd.Stdin = []string{"REDISCLI_AUTH=" + r.password}, strings.NewReader(commands)
		if out, err := cmd.CombinedOutput(); string(out) != want {
			return fmt.Errorf("got %q, want %q: %w", out, want, err)
		}
		return nil
	})
}

// shows waits until n members have the status, and returns their hosts.
func (r redisPool) shows(n int, status string) (hosts []*devcluster.Host) {
	r.Helper()
	eventually(r.T, 2*time.Minute, status, func() error {
		pool, err := r.f.cluster.API.GetPool(r.Context(), &joulev1.GetPoolRequest{Customer: "acme", Job: "redis"})
		hosts = nil
		for _, m := range pool.GetMembers() {
			for _, h := range r.f.cluster.Hosts {
				if h.Name == m.Host && m.GetStatus() == status {
					hosts = append(hosts, h)
				}
			}
		}
		if len(hosts) != n {
			return fmt.Errorf("got %v: %w", pool.GetMembers(), err)
		}
		return nil
	})
	return hosts
}

// A write survives its primary's host. When all copies are lost, no empty member takes over until
// the customer raises the generation.
func TestRedisOutlivesItsHost(t *testing.T) {
	skipIfShort(t)
	if _, err := exec.LookPath("redis-server"); err != nil {
		t.Skip("needs redis-server")
	}
	besideOthers(t)
	cfg := devcluster.Config{GatewayDomain: gatewayDomain, GatewayTCP: true}
	for i := range 3 {
		cfg.Hosts = append(cfg.Hosts, devcluster.HostSpec{Name: fmt.Sprint("h", i), Supplier: fmt.Sprint("lab", i), Class: "crowd", OwnNetwork: true})
	}
	r := redisPool{t, ownCluster(t, cfg), `it's "` + rand.Text() + `" \ $x`}
	_, _, err := r.f.cluster.NomadAPI.Variables().Update(&api.Variable{Namespace: "acme", Path: "nomad/jobs/redis", Items: api.VariableItems{"password": r.password}},
		&api.WriteOptions{Namespace: "acme"})
	succeed(t, err)
	r.submit(1)

	old := r.shows(1, "primary; replicas that follow: 2")[0]
	r.answers("set stock 7\nwait 2 1000\n", "OK\n2\n")
	succeed(t, old.PowerOff())
	r.answers("get stock\nset sold 1\n", "7\nOK\n")
	succeed(t, old.Agent.Start())
	r.answers("set sold 2\nwait 2 1000\n", "OK\n2\n")

	for _, h := range r.f.cluster.Hosts {
		succeed(t, h.PowerOff())
	}
	for _, h := range r.f.cluster.Hosts {
		succeed(t, h.Agent.Start())
	}
	r.shows(3, "can't take over: it has no copy yet")
	r.submit(2)
	r.answers("dbsize\n", "0\n")
	r.answers("set stock 0\n", "OK\n")
}
