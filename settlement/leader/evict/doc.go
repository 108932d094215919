// Package evict is the leader's duty of purging lost hosts from Nomad, which then
// reschedules their allocations at once.
//
// Nomad itself needs 20 seconds or more. The servers know sooner, because every host sends
// each of them a heartbeat every second.
//
// Nothing is purged while the servers may be at fault (rule T3): the leader is new or was
// paused, no majority answers, or no host is heard at all. Hosts that fell silent in a mass
// failure are purged later, and only if Nomad can't reach them either. Otherwise an expired
// certificate or a broken route would stop the work of every host.
//
// A silent machine may be alive, with its hostd dead or cut off. It is purged too, since
// nobody meters it and it can't renew a term. When its Nomad client registers again, the
// node is made ineligible until the host is heard. A host that is purged repeatedly gets
// more time each time.
//
// Package runwait puts a purge off while the host's runs wait for its return (rule R7).
package evict
