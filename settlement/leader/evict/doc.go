// Package evict has Nomad replace the work of hosts that are gone. It runs on the
// leader.
//
// Nomad gives a machine up after 20 seconds and more. The servers know earlier, for
// every host speaks to each of them once a second. A host that no server has heard for
// a few seconds is taken out of Nomad, which then starts its allocations elsewhere at
// once.
//
// What may be the observers' own fault replaces nothing (rule T3): a leader that is
// young or was stopped for a moment, a minority of servers, or none that hears any
// host. Hosts that fell silent together with many others are left to Nomad's own timers
// first. They are taken out later, and only where Nomad doesn't reach them either: else
// a certificate that has run out, or a broken route to the servers, would stop the work
// of every host.
//
// A machine may live and yet be silent: its hostd is dead, or cut off from settlement.
// That alone is long enough to count, for nobody meters such a host, and it can't hold
// the term of a slot. Its Nomad client then registers again and stops what it ran,
// while the replacements start elsewhere. From then on the node is set aside, so that
// nothing new is placed on it, until the host is heard. A host that falls silent
// again and again is given more time each time.
package evict
