package container

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/oci"
)

// trafficObject names the netfilter accounting object (nfacct) in a group's network namespace.
// The kernel counts into it while hostd is down, and removes it with the namespace.
const trafficObject = "joule-traffic"

// CountTraffic makes the kernel count the bytes between a network namespace and the internet,
// unless it does already. The internet is every address that a fence doesn't close by default.
func CountTraffic(ctx context.Context, namespace string) error {
	f, err := new(Isolation).fence()
	if err != nil {
		return err
	}
	addrs, err := addressesIn(namespace)
	if err != nil {
		return err
	}
	return oci.InNetwork(namespace, func() error {
		if got, err := nfacct(nfacctGet); err == nil && got.inUse {
			return nil
		}
		if _, err := nfacct(nfacctNew); err != nil && !errors.Is(err, unix.EBUSY) { // EBUSY: it exists
			return err
		}
		err := restore(ctx, "iptables-restore", trafficRules(f.closed, false))
		if err != nil || !slices.ContainsFunc(addrs, netip.Addr.Is6) {
			return err
		}
		return restore(ctx, "ip6tables-restore", trafficRules(f.closed, true))
	})
}

// trafficRules returns the input of iptables-restore or ip6tables-restore. The rules are in
// the mangle table, which a change of the fence leaves alone.
func trafficRules(local []netip.Prefix, v6 bool) string {
	var b strings.Builder
	b.WriteString("*mangle\n")
	for _, c := range []struct{ chain, device, peer string }{{"INPUT", "-i", "-s"}, {"POSTROUTING", "-o", "-d"}} {
		fmt.Fprintf(&b, "-F %s\n-A %[1]s %s lo -j RETURN\n", c.chain, c.device)
		if v6 { // neighbours check for duplicate addresses from the unspecified one
			fmt.Fprintf(&b, "-A %s %s ::/128 -j RETURN\n", c.chain, c.peer)
		}
		for _, p := range local {
			if p.Addr().Is6() == v6 {
				fmt.Fprintf(&b, "-A %s %s %s -j RETURN\n", c.chain, c.peer, p)
			}
		}
		fmt.Fprintf(&b, "-A %s -m nfacct --nfacct-name %s\n", c.chain, trafficObject)
	}
	b.WriteString("COMMIT\n")
	return b.String()
}

// TakeTraffic returns the bytes counted in a namespace and resets the count atomically, so
// that tasks which share the namespace are billed each byte once.
func TakeTraffic(namespace string) (bytes uint64, err error) {
	err = oci.InNetwork(namespace, func() error {
		got, err := nfacct(nfacctGetAndReset)
		bytes = got.bytes
		return err
	})
	return bytes, err
}

// Messages and attributes of linux/netfilter/nfnetlink_acct.h.
const (
	nfacctNew         = 0
	nfacctGet         = 1
	nfacctGetAndReset = 2

	nfacctName  = 1
	nfacctBytes = 3
	nfacctUse   = 4

	sizeofNfgenmsg = 4
)

type nfacctReply struct {
	bytes uint64
	inUse bool // by a rule
}

// nfacct sends one request about trafficObject in the calling thread's network namespace.
func nfacct(message uint16) (reply nfacctReply, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("nfacct: %w", err)
		}
	}()
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return reply, err
	}
	defer func() { _ = unix.Close(fd) }()
	var request struct {
		Header unix.NlMsghdr
		_      [sizeofNfgenmsg]byte
		Attr   unix.NlAttr
		Name   [16]byte
	}
	request.Header = unix.NlMsghdr{Len: uint32(binary.Size(request)), Type: unix.NFNL_SUBSYS_ACCT<<8 | message, Flags: unix.NLM_F_REQUEST | unix.NLM_F_ACK}
	request.Attr = unix.NlAttr{Len: unix.SizeofNlAttr + uint16(len(request.Name)), Type: nfacctName}
	copy(request.Name[:], trafficObject)
	buf := make([]byte, 512)
	n, err := binary.Encode(buf, binary.NativeEndian, request)
	if err != nil {
		return reply, err
	}
	if _, err := unix.Write(fd, buf[:n]); err != nil {
		return reply, err
	}
	// The kernel has answered by the time that the write returns.
	if n, _, err = unix.Recvfrom(fd, buf, unix.MSG_DONTWAIT); err != nil {
		return reply, err
	}
	return parseNfacct(buf[:n])
}

func parseNfacct(b []byte) (reply nfacctReply, err error) {
	messages, err := syscall.ParseNetlinkMessage(b)
	if err != nil || len(messages) == 0 || len(messages[0].Data) < sizeofNfgenmsg {
		return reply, unix.EBADMSG
	}
	b = messages[0].Data
	if messages[0].Header.Type == unix.NLMSG_ERROR {
		if code := int32(binary.NativeEndian.Uint32(b)); code != 0 {
			return reply, unix.Errno(-code)
		}
		return reply, nil
	}
	for b = b[sizeofNfgenmsg:]; len(b) >= unix.SizeofNlAttr; {
		size, kind := int(binary.NativeEndian.Uint16(b)), binary.NativeEndian.Uint16(b[2:])
		if size < unix.SizeofNlAttr || size > len(b) {
			return reply, unix.EBADMSG
		}
		switch value := b[unix.SizeofNlAttr:size]; {
		case kind == nfacctBytes && len(value) == 8:
			reply.bytes = binary.BigEndian.Uint64(value)
		case kind == nfacctUse && len(value) == 4:
			reply.inUse = binary.BigEndian.Uint32(value) > 1 // the object holds one reference itself
		}
		b = b[min((size+3)&^3, len(b)):]
	}
	return reply, nil
}
