package gateway

import "time"

// Limits bound the memory and time that users' requests may take of a gateway.
type Limits struct {
	Wait           time.Duration // how long a request may queue, over all its tries
	Waiting        int           // queued requests per customer
	ClientRequests int           // concurrent requests per client address
	KeepBytes      int           // how much of a body is buffered for a retry
	KeptBytes      int64         // buffered bytes per customer
	HeaderBytes    int           // of a request
	HeaderTime     time.Duration // how long a client may take to send its headers
	Stall          time.Duration // how long a client may stall an upload or a download
	Idle           time.Duration // how long a client's connection may be idle
}

// DefaultLimits suit a gateway with 1 GiB of memory.
func DefaultLimits() Limits {
	return Limits{Wait: 10 * time.Second, Waiting: 1000, ClientRequests: 512, KeepBytes: 64 << 10, KeptBytes: 64 << 20,
		HeaderBytes: 64 << 10, HeaderTime: 10 * time.Second, Stall: time.Minute, Idle: 2 * time.Minute}
}

// triesMax bounds how many tasks get one request, so that a request which crashes tasks
// can't crash them all.
const triesMax = 3
