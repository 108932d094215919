package hostfront

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/admission"
)

func testHTTPChecks(t *testing.T, c *cluster) {
	for version, want := range map[string]string{
		"0.8.0+abc": `^http POST map\[Joule-Check:\[HEAD\] Joule-Check-Host:\[a\]\] http://127\.0\.0\.1:647/check/ALLOC/https/127\.0\.0\.1:\d+\?//192\.0\.2\.1/\.\./a%20b/\$%7BPAGE}$`,
		"0.6.0":     `^tcp HEAD `,
	} {
		name := "checks-" + version[2:3]
		h := c.addHost(t, name)
		registration := h.registration()
		node := child(registration["Node"])
		child(node["Attributes"])["driver.joule.version"] = version
		child(node["Attributes"])["nomad.service_discovery"] = "true"
		child(node["NodeResources"])["NodeNetworks"] = []any{object{"Mode": "host", "Device": "lo", "Addresses": []any{object{"Alias": "default", "Address": "127.0.0.1"}}}}
		testkit.Must(h.call("Node.Register", registration))
		testkit.Must(h.heartbeat())

		task := api.NewTask("main", "docker").SetConfig("image", "web").SetConfig("network_mode", "none")
		task.Services = []*api.Service{{Name: "web", PortLabel: "http", Checks: []api.ServiceCheck{
			{Name: "up", Type: "http", Protocol: "https", Method: "HEAD", Header: map[string][]string{"host": {"a"}},
				Path: "//192.0.2.1/../a b/${PAGE}", TLSSkipVerify: true, TaskName: "main", CheckRestart: &api.CheckRestart{Limit: 1}, Interval: time.Second, Timeout: time.Second},
			{Name: "open", Type: "tcp", Path: "/", Interval: time.Second, Timeout: time.Second},
		}}}
		group := api.NewTaskGroup("web", 1).AddTask(task)
		group.Networks = []*api.NetworkResource{{DynamicPorts: []api.Port{{Label: "http"}}}}
		job := api.NewServiceJob(name, name, "global", 50).AddDatacenter("dc1").Constrain(api.NewConstraint("${attr.driver.joule.host}", "=", name))
		testkit.Must(admission.Admit(job.AddTaskGroup(group), admission.DefaultPolicy()))
		_, _, err := c.api.Jobs().Register(job, nil)
		testkit.NoError(t, err)

		id := h.awaitAlloc(t)
		service := testkit.Must(list(testkit.Must(list(groupOf(h.getAlloc(t, id))["Tasks"]))[0]["Services"]))[0]
		checks := testkit.Must(list(service["Checks"]))
		got := fmt.Sprintf("%s %s %s %s", checks[0]["Type"], checks[0]["Method"], checks[0]["Header"], checks[0]["Path"])
		if limit := index(child(checks[0]["CheckRestart"])["Limit"]); (limit == 7) != (checks[0]["Type"] == "http") {
			t.Errorf("hostd %s: got the limit %d, want one that outlasts hostd's restart if hostd runs the check", version, limit)
		}
		if !regexp.MustCompile(regexp.MustCompile("ALLOC").ReplaceAllString(want, id)).MatchString(got) || checks[1]["Type"] != "tcp" {
			t.Errorf("hostd %s: got %s and a %s check, want %s and a tcp check", version, got, checks[1]["Type"], want)
		}
	}
}
