package e2e

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// tells waits until an allocation's events have a text.
func (f *fixture) tells(t *testing.T, alloc, text string) {
	t.Helper()
	eventually(t, time.Minute, "the event "+text, func() error {
		a, _, err := f.cluster.NomadAPI.Allocations().Info(alloc, &api.QueryOptions{Namespace: "*"})
		if err == nil && !strings.Contains(taskEvents(a), text) {
			err = fmt.Errorf("it has %s", taskEvents(a))
		}
		return err
	})
}

// W10, S6, S7: tasks of images reach a private service with a running standby, whose holders
// leave each other a memo.
func TestPrivateNames(t *testing.T) {
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		t.Skip("needs busybox-static")
	}
	f := customerCluster.take(t)
	f.addRival(t)
	image := f.pushFiles(t, "private:1", map[string]string{"sh": busybox, "nc": "sh", "cat": "sh", "grep": "sh", "sleep": "sh"})
	shell := func(script string, config map[string]any) task {
		config["image"], config["entrypoint"] = image, []string{"/bin/sh", "-c", script}
		return task{config: config}
	}
	service := func(count int, promote string) task {
		s := shell(`echo 'read m </run/joule/memo; echo x$m >/dev/shm/memo; until grep -q x$m /run/joule/memo; do sleep 0.1; done' >/dev/shm/promote
exec nc -ll -p 7000 -e /bin/cat /run/joule/memo`, map[string]any{
			"pool":    []map[string]any{{"active": 1, "fence": "strict", "standby": "running", "report_dir": "/dev/shm", "on_promote": promote}},
			"service": []map[string]any{{"port": 7000, "protocol": "tcp", "private": true}}})
		s.kind, s.mutate = "service", func(j *api.Job) { j.TaskGroups[0].Count, j.TaskGroups[0].Tasks[0].User = &count, "999" }
		return s
	}
	var submitted *api.Job
	first := service(1, "/bin/sh /dev/shm/promote")
	mutate := first.mutate
	first.mutate = func(j *api.Job) { mutate(j); submitted = j }
	job, _ := f.submit(t, first)
	name := "main." + job + ".internal"
	// The client connects at once and only once, and listens on the same port itself.
	client := func(t *testing.T, namespace, name, memo, event string) {
		t.Helper()
		c := shell(fmt.Sprintf("nc -l -p 7000 & nc %s 7000 | grep '^%s ' && kill $! && exit 42; sleep 1", name, memo), map[string]any{"reach": []string{name}})
		c.namespace, c.host = namespace, "dc-1"
		_, alloc := f.submit(t, c)
		f.tells(t, alloc, event)
	}
	refused := func(s task, why string) func(*testing.T) {
		return func(t *testing.T) {
			_, alloc := f.submit(t, s)
			f.tells(t, alloc, why)
		}
	}
	// Joule refuses these at once, so they go to Nomad directly.
	badName := func(name, why string) func(*testing.T) {
		c := shell("true", map[string]any{"reach": []string{name}})
		c.direct = true
		return refused(c, why)
	}
	many := service(4, "")
	many.direct = true
	sideBySide(t, map[string]func(*testing.T){
		"own":   func(t *testing.T) { client(t, "acme", name, "x", "Exit Code: 42") },
		"rival": func(t *testing.T) { client(t, "rival", name, "x", "other customers' services can't be reached") },
		"typo": func(t *testing.T) {
			client(t, "acme", "db.shop.internal", "x", `no job "shop" with a service in group "db"`)
		},
		"namespace": badName("db.shop.acme.internal", "only their own customer's services"),
		"port":      badName("db.shop:5432", "without a port"),
		"many":      refused(many, "count must be at most 3, got 4"),
		"promote":   refused(service(1, "/bin/cat /missing"), "pool.on_promote: /bin/cat: exit status 1"),
	})

	submitted.TaskGroups[0].Count = pointer(2)
	_, _, err = f.cluster.NomadAPI.Jobs().Register(submitted, &api.WriteOptions{Namespace: "acme"})
	succeed(t, err)
	eventually(t, time.Minute, "a move of the slot", func() error {
		_, err := f.cluster.API.MoveSlot(t.Context(), &joulev1.MoveSlotRequest{Job: job})
		return err
	})
	client(t, "acme", name, "xx", "Exit Code: 42")
}
