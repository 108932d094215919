package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
)

// A customer runs the example of `nomad job init -short` through the front door, with only its image changed.
func TestNomadsExampleJob(t *testing.T) {
	f := bridgeCluster.take(t)
	if f.network.missing != "" {
		t.Skip(f.network.missing)
	}
	image := f.pushImageOf(t, "cache:1", []string{"/bin/escape", "serve", ":6379"}, map[string]string{"escape": testProgram(t, "escape")})
	s := invite(t, f, "porter", "5")
	s.nomad(0, "", "job init -short example.hcl; sed -i 's|redis:7|"+image+"|' example.hcl")
	s.types(0, "cache", "joule estimate example.hcl")
	s.says(0, `driver: "docker" became "joule"`, "job run -detach example.hcl")
	door := f.front(t, s.token)
	t.Cleanup(func() {
		_, _, err := door.Jobs().Deregister("example", true, nil)
		succeed(t, err)
	})

	var port api.PortMapping
	eventually(t, nomadWait, "a running allocation", func() error {
		allocs, _, err := door.Jobs().Allocations("example", false, nil)
		if err != nil {
			return err
		}
		if len(allocs) != 1 || allocs[0].ClientStatus != api.AllocClientStatusRunning {
			return fmt.Errorf("none of %d runs", len(allocs))
		}
		alloc, _, err := f.cluster.NomadAPI.Allocations().Info(allocs[0].ID, &api.QueryOptions{Namespace: allocs[0].Namespace})
		if err == nil {
			port = alloc.AllocatedResources.Shared.Ports[0]
		}
		return err
	})
	answered(t, fmt.Sprintf("%s:%d", port.HostIP, port.Value), "hello from redis\n")

	if out := s.nomad(0, "", "job plan example.hcl"); strings.Contains(out, "destroy") { // its exit code is 1 if a task would be replaced
		t.Errorf("the same file would replace the task:\n%s", out)
	}
	s.nomad(0, "", "job run -detach -preserve-counts example.hcl")
	const pinned = `constraint {\n attribute = "${attr.driver.joule.host}"\n value = "dc-1"\n}\n`
	s.types(0, "", `sed 's|^job "example" {|job "pinned" {\n`+pinned+`|' example.hcl > pinned.hcl`)
	s.nomad(1, `Constraint "\${attr.plugins.cni.version.bridge}.*1 nodes excluded`, "job plan pinned.hcl") // dc-1 has no CNI plugins
	s.types(0, "", `sed 's|auth_soft_fail|privileged|' example.hcl > privileged.hcl`)
	s.says(1, `task "redis": config: privileged:`, "job run -detach privileged.hcl")
}
