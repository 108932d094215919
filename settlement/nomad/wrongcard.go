package nomad

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
)

// hostModels is the attribute that lists a host's models of GPUs.
const hostModels = "driver.joule.gpu.model"

// checkCards refuses a GPU of another model than the job asked of the host. Such a constraint only
// chooses the host: where that has several models, Nomad hands out any of them.
func checkCards(alloc *api.Allocation, node *api.Node, task *api.Task) error {
	models := strings.Split(node.Attributes[hostModels], ", ")
	for _, c := range slices.Concat(alloc.Job.Constraints, groupOf(alloc.Job, alloc.TaskGroup).Constraints, task.Constraints) {
		if c.LTarget != "${attr."+hostModels+"}" || !slices.ContainsFunc(models, func(m string) bool { return selects(c, m) }) {
			continue
		}
		for _, d := range alloc.AllocatedResources.Tasks[task.Name].Devices {
			if slices.Contains(models, d.Name) && !selects(c, d.Name) {
				return fmt.Errorf(`the job asks for a host with %q, and Nomad chose that host's %s: put a constraint on "${device.model}" into the task's device block`, c.RTarget, d.Name)
			}
		}
	}
	return nil
}

// selects reports whether a constraint names a model.
func selects(c *api.Constraint, model string) bool {
	if strings.HasPrefix(c.Operand, api.ConstraintSetContains) {
		return slices.ContainsFunc(strings.Split(c.RTarget, ","), func(s string) bool { return strings.TrimSpace(s) == model })
	}
	matches, _ := regexp.MatchString(c.RTarget, model) // Nomad takes no job with a bad pattern
	return c.Operand == api.ConstraintRegex && matches
}
