package devcluster

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/joulecloud/joule/driver/oci"
)

// Expose forwards a loopback address to a port in the network of one of the host's processes, as if the
// host had an open port. The traffic passes through the host's link.
func (h *Host) Expose(pid, port int) (addr string, stop func(), err error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	go func() {
		for {
			outside, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				if h.Link.await(context.Background(), false) != nil {
					return
				}
				var inside net.Conn
				err := oci.InNetwork(fmt.Sprintf("/proc/%d/ns/net", pid), func() (err error) {
					inside, err = net.DialTimeout("tcp", fmt.Sprintf("127.0.0.1:%d", port), time.Second)
					return err
				})
				if err != nil {
					_ = outside.Close()
					return
				}
				h.Link.proxy(inside, outside)
			}()
		}
	}()
	return ln.Addr().String(), func() { _ = ln.Close() }, nil
}
