package front

// The bodies that need no check of their values. Nomad's own types also have a region, a namespace and a token.

type evaluateBody struct {
	JobID       string
	EvalOptions struct{ ForceReschedule bool }
}

type stableBody struct {
	JobID      string
	JobVersion uint64
	Stable     bool
}

// taskBody is for a restart or a signal.
type taskBody struct {
	TaskName     string
	AllTasks     bool
	Task, Signal string
}

// deploymentBody is for every change of a deployment. Nomad checks that the allocations belong to it.
type deploymentBody struct {
	DeploymentID           string
	Pause, All             bool
	Groups                 []string
	HealthyAllocationIDs   []string
	UnhealthyAllocationIDs []string
}

// passOn gives Nomad those fields of the body that T has.
func passOn[T any](r *request) error {
	if len(r.received) == 0 {
		return nil
	}
	var body T
	if err := r.decode(&body); err != nil {
		return err
	}
	return r.encode(body)
}

// ownWithBody is own and passOn.
func ownWithBody[T any](kind string) func(*request) error {
	return func(r *request) error {
		if err := own(kind)(r); err != nil {
			return err
		}
		return passOn[T](r)
	}
}
