package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// A service that nobody uses stands by, then has no task at all. Who comes is answered either
// way, and a new version of its job doesn't change how many tasks it has.
func TestPoolFollowsItsUsers(t *testing.T) {
	f := poolCluster.take(t)
	for _, h := range f.cluster.Hosts {
		f.takesWork(t, h)
	}
	var version *api.Job
	job, _ := f.submit(t, f.page(t, func(j *api.Job) {
		g := j.TaskGroups[0]
		j.Constraints = nil
		g.Count = pointer(2)
		g.Scaling = &api.ScalingPolicy{Min: pointer(int64(0)), Max: pointer(int64(4)), Policy: map[string]any{"target": 4, "idle": "1s"}}
		j.Update = &api.UpdateStrategy{HealthCheck: pointer("task_states"), MinHealthyTime: pointer(time.Second)}
		version = j
	}))
	f.whole(t, job, "")
	gateway, _ := f.secureGateway(t)
	client := &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "tcp", gateway)
		}}}
	visit := func() time.Duration {
		t.Helper()
		began := time.Now()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, fmt.Sprintf("https://main--%s--acme.%s/who", job, gatewayDomain), http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		who, err := io.ReadAll(resp.Body)
		if err = errors.Join(err, resp.Body.Close()); err != nil || resp.StatusCode != http.StatusOK || len(who) != 36 {
			t.Fatalf("got %s: %q, %v, want an allocation's id", resp.Status, who, err)
		}
		return time.Since(began)
	}
	pool := func(held, standbys uint32) error {
		r, err := f.cluster.API.GetPool(t.Context(), &joulev1.GetPoolRequest{Job: job})
		if err == nil && (r.Pool.Held != held || r.Pool.Standbys != standbys) {
			err = fmt.Errorf("it has %v", r)
		}
		return err
	}
	// Nomad refuses a new count during a deployment. If users left before it ended, the pool could
	// go from two tasks straight to none. So they stay until then.
	inUse := func() {
		t.Helper()
		eventually(t, nomadWait, "pool as its policy has it", func() error {
			visit()
			if err := pool(1, 1); err != nil {
				return err
			}
			d, _, err := f.cluster.NomadAPI.Jobs().LatestDeployment(job, inAcme)
			if err == nil && (d == nil || d.Status != successful || d.TaskGroups["main"].DesiredTotal != 2) {
				err = fmt.Errorf("its deployment is %+v", d)
			}
			return err
		})
	}
	inUse()
	eventually(t, time.Minute, "pool that stands by", func() error { return pool(0, 1) })
	t.Logf("woken from standby: %s", visit())
	inUse()
	eventually(t, time.Minute, "pool that stands by again", func() error { return pool(0, 1) })
	eventually(t, time.Minute, "pool without tasks", func() error { return pool(0, 0) })
	t.Logf("started for a request: %s", visit())
	inUse()

	// Nomad never finds a task healthy whose job changes before the task's first word has
	// reached its servers, and scales nothing until the deployment's deadline.
	group := func(what string, ok func(api.TaskGroupScaleStatus) bool) {
		t.Helper()
		eventually(t, time.Minute, what, func() error {
			s, _, err := f.cluster.NomadAPI.Jobs().ScaleStatus(job, &api.QueryOptions{Namespace: "acme"})
			if err == nil && !ok(s.TaskGroups["main"]) {
				err = fmt.Errorf("it is %+v", s.TaskGroups["main"])
			}
			return err
		})
	}
	group("healthy group", func(g api.TaskGroupScaleStatus) bool { return g.Healthy == g.Desired })
	version.TaskGroups[0].Count = pointer(4)
	if _, _, err := f.cluster.NomadAPI.Jobs().Register(version, &api.WriteOptions{Namespace: "acme"}); err != nil {
		t.Fatal(err)
	}
	group("count as it was", func(g api.TaskGroupScaleStatus) bool { return g.Desired <= 2 })
}
