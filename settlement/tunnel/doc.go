// Package tunnel carries users' connections from gateways to hosts that have no open port.
// A host dials each gateway over TLS 1.3; both ends know each other's key from the
// settlement servers. Many streams share that connection. Each stream begins with a lease
// and an epoch, and the host accepts or refuses it before the task gets a byte, so a
// failure up to then is safe to retry. Hosts open streams too, for tasks that call a private name.
//
// Gateway is the gateway's end, Uplink the host's. Neither exposes the multiplexer (yamux,
// the "carrier").
package tunnel
