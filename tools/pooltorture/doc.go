// Package pooltorture breaks hosts, networks and servers at random under pools of tasks, and
// has package check judge by the tasks' own word whether terms and failover kept their
// promises. The cluster is one of real processes: three settlement servers and five hosts,
// each in a network of its own that can be cut, and one Nomad server. Two pools run on it:
// "single" with fence = "strict" and one slot, "pair" with fence = "continue" and two.
//
// A seed gives the order of the faults, their targets and their lengths. What comes of them
// depends on the moment, so that the same seed may show another thing the next time.
//
// `make torture-failover` runs it, and a short run is a test in cli/e2e. The record stays
// behind and can be judged again: go test ./tools/pooltorture/check -run TestRecord -record DIR.
package pooltorture
