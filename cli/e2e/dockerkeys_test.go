package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// A job of Nomad's docker driver runs with the driver's name changed: what its template
// wrote is where its volumes say, its program logs by name, and what its port block asks
// for in vain is told.
func TestDockerJob(t *testing.T) {
	f := plainCluster.share(t)
	ref := f.pushImage(t, "app:docker")
	const conf = "port 6379"
	docker := func(args ...string) task {
		return task{args: args, config: map[string]any{
			"image": ref, "ports": []string{"db"}, "auth_soft_fail": true, "init": true, "shm_size": 32 << 20,
			"volumes": []string{"local/conf:/etc/app:ro", "data:/data"},
			"labels":  []map[string]any{{"app": "db"}},
			"mount":   []map[string]any{{"type": "tmpfs", "target": "/scratch", "tmpfs_options": []map[string]any{{"size": 1 << 20}}}},
		}, mutate: func(j *api.Job) {
			j.TaskGroups[0].Networks = []*api.NetworkResource{{DynamicPorts: []api.Port{{Label: "db", To: 6379}}}}
			j.TaskGroups[0].Tasks[0].Templates = []*api.Template{{EmbeddedTmpl: pointer(conf), DestPath: pointer("local/conf/redis.conf")}}
		}}
	}
	_, alloc := f.submit(t, docker("look", "/etc/app/redis.conf", "/dev/shm", "/data", "/scratch"))
	f.closed(t, alloc)
	f.says(t, alloc, "main/local/out", "/etc/app/redis.conf: "+conf, "/dev/shm: 777 of 0:0, 32768 KiB", "/data: 777", "/scratch: 777 of 0:0, 1024 KiB")
	eventually(t, 20*time.Second, "word of the port", func() error {
		a, _, err := f.cluster.NomadAPI.Allocations().Info(alloc, nil)
		if err == nil && !strings.Contains(taskEvents(a), `and not 6379. Write mode = "bridge"`) {
			err = errors.New(taskEvents(a))
		}
		return err
	})

	_, alloc = f.submit(t, docker("log"))
	f.closed(t, alloc)
	for _, kind := range []string{"stdout", "stderr"} {
		eventually(t, 20*time.Second, "the log of "+kind, func() error {
			if out := f.nomad(t, "alloc", "logs", "-"+kind, alloc); !strings.Contains(out, "to /dev/"+kind) {
				return fmt.Errorf("got %q", out)
			}
			return nil
		})
	}

	_, alloc = f.submit(t, task{args: []string{"show"}, config: map[string]any{"image": ref, "privileged": true}, direct: true}) // admission would refuse it
	failsWith(t, f, alloc, "a task isn't privileged on another's machine")
}
