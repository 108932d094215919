package hostfront

import (
	"errors"
	"slices"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
)

func TestH8_AWaitingJobGetsARepairedHost(t *testing.T) {
	withEachNomad(t, testRepairedHosts)
}

func testRepairedHosts(t *testing.T, c *cluster) {
	for _, broken := range []string{"driver", "card"} {
		c.ledger.enroll(t, broken)
		h := newClient(broken)
		h.connect(t, c.front)
		register := func(broken string) {
			request := h.registration()
			node := child(request["Node"])
			node["Status"] = "ready"
			child(child(node["Drivers"])["joule"])["Healthy"] = broken != "driver"
			cards := []any{object{"ID": "GPU-a", "Healthy": broken != "card"}}
			child(node["NodeResources"])["Devices"] = []any{object{"Vendor": "nvidia", "Type": "gpu", "Name": "H100", "Instances": cards}}
			testkit.Must(h.call("Node.Register", request))
			testkit.Must(h.heartbeat())
		}
		register(broken)
		task := api.NewTask("main", "joule").Require(&api.Resources{Devices: []*api.RequestedDevice{{Name: "nvidia/gpu"}}})
		job := api.NewBatchJob(broken, broken, "global", 50).AddDatacenter("dc1").AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(task))
		_, _, err := c.api.Jobs().Register(job, nil)
		testkit.NoError(t, err)
		testkit.Eventually(t, nomadtest.Wait, "a blocked evaluation", func() error {
			evals, _, err := c.api.Jobs().Evaluations(broken, nil)
			if err == nil && !slices.ContainsFunc(evals, func(e *api.Evaluation) bool { return e.Status == api.EvalStatusBlocked }) {
				return errors.New("there is none")
			}
			return err
		})
		register("")
		h.awaitAlloc(t)
	}
}
