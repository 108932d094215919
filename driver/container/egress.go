package container

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/internal/nomadclient"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/oci"
)

// smtpPorts are mail delivery, and mail submission with and without implicit TLS.
const smtpPorts = "25,465,587"

const (
	// limitChain, in the host's mangle table, drops what exceeds the bandwidth limit.
	limitChain = "JOULE-LIMIT"
	// limitEvery is how soon the limit is back after a firewall reload.
	limitEvery = 10 * time.Second
)

// keepBandwidthLimit limits the traffic between all groups and the outside, until ctx ends.
func (r *Runner) keepBandwidthLimit(ctx context.Context) {
	limit := r.cfg.Isolation.Bandwidth
	nomadBridge := nomadclient.Find("").Bridge
	if limit == 0 {
		if _, err := net.InterfaceByName(nomadBridge); err == nil {
			_ = mangle(ctx, "-F", limitChain) // it exists only if a limit was set before
		}
		return
	}
	for {
		if err := limitBandwidth(ctx, nomadBridge, limit); err != nil && ctx.Err() == nil {
			r.logger().Error("sell.bandwidth can't be enforced", "error", err)
		}
		if !machine.Sleep(ctx, limitEvery) {
			return
		}
	}
}

// limitBandwidth installs a limit of bytesPerSecond in each direction, for all of a bridge's
// groups together, unless it is installed.
func limitBandwidth(ctx context.Context, bridge string, bytesPerSecond int64) error {
	kiB := bytesPerSecond >> 10
	rule := func(from, to, direction string) string {
		// The kernel keeps the rate of an existing name, so the rate is part of the name.
		return fmt.Sprintf("%s %s %s ! %s %[3]s -m hashlimit --hashlimit-above %[5]dkb/s --hashlimit-name j%[6]s%[5]d -j DROP", limitChain, from, bridge, to, kiB, direction)
	}
	up, down := rule("-i", "-o", "up"), rule("-o", "-i", "dn")
	if mangle(ctx, strings.Fields("-C "+up)...) != nil {
		rules := fmt.Sprintf("*mangle\n:%s - [0:0]\n-A %s\n-A %s\nCOMMIT\n", limitChain, up, down)
		if err := restore(ctx, "iptables-restore", rules); err != nil {
			return err
		}
	}
	if mangle(ctx, "-C", "FORWARD", "-j", limitChain) == nil {
		return nil
	}
	return mangle(ctx, "-I", "FORWARD", "-j", limitChain)
}

func mangle(ctx context.Context, args ...string) error {
	out, err := exec.CommandContext(ctx, "iptables", append([]string{"-w", "5", "-t", "mangle"}, args...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("iptables: %w: %s", err, strings.TrimSpace(string(out)))
	}
	return nil
}

// followHostMTU lowers the MTU in a group's network to that of the host's way to the internet.
// With a larger one, downloads hang behind PPPoE or a VPN whose far end ignores ICMP.
func followHostMTU(namespace string) error {
	mtu := internetMTU()
	if namespace == "" || mtu == 0 {
		return nil
	}
	return oci.InNetwork(namespace, func() error {
		devices, err := net.Interfaces()
		if err != nil {
			return fmt.Errorf("list the group's network devices: %w", err)
		}
		for _, d := range devices {
			if d.Flags&net.FlagLoopback != 0 || d.Flags&net.FlagUp == 0 || d.MTU <= mtu {
				continue
			}
			if err := setMTU(d.Name, mtu); err != nil {
				return fmt.Errorf("network: set the MTU of %s to the host's %d: %w", d.Name, mtu, err)
			}
		}
		return nil
	})
}

// internetMTU asks the kernel for the MTU of the route to a public address, and sends nothing.
// It returns 0 if there is no such route.
func internetMTU() int {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0
	}
	defer func() { _ = unix.Close(fd) }()
	if unix.Connect(fd, &unix.SockaddrInet4{Addr: [4]byte{203, 0, 113, 1}, Port: 9}) != nil { // reserved for examples
		return 0
	}
	mtu, err := unix.GetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MTU)
	if err != nil {
		return 0
	}
	return mtu
}

func setMTU(device string, mtu int) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	req, err := unix.NewIfreq(device)
	if err != nil {
		return err
	}
	req.SetUint32(uint32(mtu))
	return unix.IoctlIfreq(fd, unix.SIOCSIFMTU, req)
}
