//go:build !linux

package keepalive

import "syscall"

// limitRetransmits does nothing: only clients of the API run here, and they use pings.
func limitRetransmits(_, _ string, _ syscall.RawConn) error { return nil }
