// Package relay carries users' connections from gateways to this host's tasks. It dials out
// to the gateways, so that the host needs no open port, and dials each task's loopback in
// that task's own network. It also listens there at the task's private names, and carries those
// connections to a gateway.
//
// The relay is a separate process, so that upgrading hostd cuts no user off. It polls hostd
// for the tasks that it may serve, and uses the last answer while hostd is down. A stream
// names a lease and an epoch. The relay accepts it only while the task runs under exactly
// that epoch, and closes it when that ends, unless the task drains. A fenced task may be
// reached only within its term, which the relay reads from the memory that hostd and the
// shim share.
//
// In an upgrade, the new relay connects to the gateways, hostd tells the old one to leave,
// and the old one exits after its last stream.
package relay
