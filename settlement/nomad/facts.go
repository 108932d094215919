package nomad

import (
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
)

// driverConstraints returns the constraints of an allocation's job, group and tasks that mention one of the
// driver's attributes.
func driverConstraints(alloc *api.Allocation) []api.Constraint {
	group := groupOf(alloc.Job, alloc.TaskGroup)
	all := slices.Concat(alloc.Job.Constraints, group.Constraints)
	for _, task := range present(group.Tasks) {
		all = append(all, task.Constraints...)
	}
	var found []api.Constraint
	for _, c := range present(all) {
		if strings.Contains(c.LTarget+c.RTarget, "${attr.driver.joule.") && !IsPlacement(c.RTarget) {
			found = append(found, *c)
		}
	}
	return found
}

// UnmetConstraint returns the first of the task's constraints that a node with these attributes fails, or "".
// An attribute with the value "" is not set. Constraints on other attributes, and on versions, are skipped.
func (t *Task) UnmetConstraint(attributes map[string]string) string {
	for _, c := range t.Constraints {
		left, leftKnown := resolveTarget(c.LTarget, attributes)
		right, rightKnown := resolveTarget(c.RTarget, attributes)
		holds := operator(c.Operand, right)
		if leftKnown && rightKnown && holds != nil && !holds(left, left != "") {
			return strings.TrimSpace(c.LTarget + " " + c.Operand + " " + c.RTarget)
		}
	}
	return ""
}

// resolveTarget returns the value of one side of a constraint.
func resolveTarget(target string, attributes map[string]string) (value string, known bool) {
	if !strings.HasPrefix(target, "${") {
		return target, true
	}
	name := strings.TrimSuffix(strings.TrimPrefix(target, "${attr."), "}")
	value, known = attributes[name]
	return value, known
}
