package nomad

import "github.com/hashicorp/nomad/api"

// CheckTask returns the fault for which the servers would refuse a task's lease on any host. It is for a submitted
// service or batch job, and runs the same readers as Client.Task.
func CheckTask(group *api.TaskGroup, spec *api.Task) error {
	t := Task{Name: spec.Name}
	if len(valueOr(spec.Resources, api.Resources{}).Devices) > 0 {
		t.Devices = []string{"the device block's"}
	}
	if err := t.readDevices(spec.Config); err != nil {
		return err
	}
	alloc := &api.Allocation{Job: &api.Job{TaskGroups: []*api.TaskGroup{group}}, TaskGroup: valueOr(group.Name, "")}
	if err := t.readPool(spec.Config, alloc); err != nil {
		return err
	}
	// The result is the same for all of a group's tasks without a service, and takes a look at each of them.
	if spec.Config["service"] != nil || spec == group.Tasks[0] {
		if _, err := serviceOf(group, spec); err != nil {
			return err
		}
	}
	return t.readTerms(spec.Config)
}
