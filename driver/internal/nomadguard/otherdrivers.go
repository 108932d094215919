package nomadguard

import (
	"fmt"
	"slices"
	"strings"
)

// checkNoOtherDrivers refuses a client that has running tasks of other drivers. A client with Joule's settings can't
// restore them: it would report them as failed, and leave their processes running.
func checkNoOtherDrivers(d dirs) error {
	state, err := openState(d.state)
	if err != nil {
		return nil //nolint:nilerr // a new client has no state, and the client itself reports a damaged one
	}
	defer state.close()
	allocs, _ := state.allocations() // those that can be read
	var jobs []string
	for _, a := range allocs {
		other := slices.IndexFunc(a.tasks(), func(t task) bool { return t.Driver != "joule" })
		if a.running && other >= 0 {
			jobs = append(jobs, fmt.Sprintf("%.64q (driver %.32q)", a.JobID, a.tasks()[other].Driver))
		}
	}
	if len(jobs) == 0 {
		return nil
	}
	return fmt.Errorf("the Nomad client has running jobs that it couldn't manage with Joule's settings: %s. Start it with its old command and configuration. "+
		"Then run `nomad node drain -self -enable` before you change them, or use `joule join`, which leaves this client alone", strings.Join(jobs, ", "))
}
