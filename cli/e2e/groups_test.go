package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// A customer's web server finds its database through Nomad's services, by the host's
// address and by the group's own; a stranger finds neither, and is told why.
func TestGroupsMeet(t *testing.T) {
	f := bridgeCluster.take(t)
	if f.network.missing != "" {
		t.Skip(f.network.missing)
	}
	if err := f.customer(t.Context(), "stranger", 1_000_000_000); err != nil {
		t.Fatal(err)
	}
	_, db := f.submit(t, task{args: []string{"serve", ":80"}, config: map[string]any{"image": f.pushImage(t, "app:meet")}, kind: "service",
		mutate: func(j *api.Job) {
			g := j.TaskGroups[0]
			g.Networks = []*api.NetworkResource{{Mode: "bridge", DynamicPorts: []api.Port{{Label: "db", To: 80}}}}
			g.Services = []*api.Service{
				{Name: "meet-host", Provider: "nomad", PortLabel: "db"},
				{Name: "meet-alloc", Provider: "nomad", PortLabel: "db", AddressMode: "alloc"},
			}
		}})
	f.running(t, db)
	// The program's words come from whoever it is connected to.
	const script = `for at in "$@"; do
			for try in {1..50}; do # a running task may not listen yet
				exec 3<>/dev/tcp/$at && cat <&3 >> /alloc/heard && break
				[ $NOMAD_NAMESPACE = acme ] || break
				sleep 0.2
			done
		done; echo done >> /alloc/heard; sleep 600`
	client := func(namespace, targets string) string {
		_, alloc := f.submit(t, task{namespace: namespace, command: "/bin/bash", args: []string{"/local/run"}, kind: "service",
			mutate: func(j *api.Job) {
				g := j.TaskGroups[0]
				g.Networks = []*api.NetworkResource{{Mode: "bridge"}}
				g.Tasks[0].Templates = []*api.Template{{DestPath: pointer("local/run"), ChangeMode: pointer("restart"),
					EmbeddedTmpl: pointer("set -- " + targets + "\n" + script)}}
			}})
		return alloc
	}
	const services = `{{ range nomadService "meet-host" }}{{ .Address }}/{{ .Port }}{{ end }} {{ range nomadService "meet-alloc" }}{{ .Address }}/{{ .Port }}{{ end }}`
	f.says(t, client("acme", services), "alloc/heard", "hello from main\nhello from main\ndone\n")

	a, _, err := f.cluster.NomadAPI.Allocations().Info(db, nil)
	if err != nil {
		t.Fatal(err)
	}
	port := a.AllocatedResources.Shared.Ports[0]
	stranger := client("stranger", fmt.Sprintf("%s/%d %s/80", port.HostIP, port.Value, a.NetworkStatus.Address))
	if heard := f.says(t, stranger, "alloc/heard", "done\n"); heard != "done\n" {
		t.Errorf("a stranger's group hears %q", heard)
	}
	eventually(t, 20*time.Second, "word of closed networks", func() error {
		a, _, err := f.cluster.NomadAPI.Allocations().Info(stranger, nil)
		if err == nil && strings.Count(taskEvents(a), "Private networks are closed") != 1 {
			err = fmt.Errorf("got events %s", taskEvents(a))
		}
		return err
	})
}
