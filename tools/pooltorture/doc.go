// Package pooltorture injects random faults into hosts, networks and servers while pools of tasks run.
// Package check then verifies terms and failover from what the tasks recorded. The cluster consists of
// real processes: one Nomad server, and three settlement servers and five hosts, each in its own network
// that can be cut. Two pools run on it: "single" with fence = "strict" and one slot, "pair" with fence =
// "continue" and two. With Options.Database, PostgreSQL runs beside them.
//
// A seed fixes the order, targets and lengths of the faults. Their effects depend on timing, so the same
// seed may give another result.
//
// `make torture-failover` runs it, and a short run is a test in cli/e2e. The record stays
// behind and can be judged again: go test ./tools/pooltorture/check -run TestRecord -record DIR.
package pooltorture
