package tasknet

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

// Listen accepts the TCP connections to every port of one loopback address in a task's network.
//
// An ordinary listener at 127.x.y.z:5432 would keep the task from binding 0.0.0.0:5432. So the
// socket has a port of no meaning, and a BPF program of type sk_lookup (Linux 5.9) steers the
// connections to it. The kernel detaches that when this process ends. Of several listeners for
// one address, the newest gets the connections.
func Listen(pid func() (int, error), addr netip.Addr) (net.Listener, error) {
	l := &listener{}
	err := enter(pid, refuseHostNetwork, func(network *os.File) error {
		if err := raiseLoopback(); err != nil {
			return fmt.Errorf("bring the task's loopback up: %w", err)
		}
		var cfg net.ListenConfig
		cfg.SetMultipathTCP(false) // a sockmap takes plain TCP only
		var err error
		if l.Listener, err = cfg.Listen(context.Background(), "tcp4", netip.AddrPortFrom(addr, 0).String()); err != nil {
			return err
		}
		if err := l.steer(network, addr); err != nil {
			return errors.Join(fmt.Errorf("this host can't attach a BPF sk_lookup program, which needs Linux 5.9: %w", err), l.Close())
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return l, nil
}

// raiseLoopback brings this thread's loopback up. Nomad leaves it down in a network of mode "none".
func raiseLoopback() error {
	s, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(s) }()
	lo, _ := unix.NewIfreq("lo") // fails only for long names
	if err := unix.IoctlIfreq(s, unix.SIOCGIFFLAGS, lo); err != nil {
		return err
	}
	lo.SetUint16(lo.Uint16() | unix.IFF_UP)
	return unix.IoctlIfreq(s, unix.SIOCSIFFLAGS, lo)
}

type listener struct {
	net.Listener
	sockets  *ebpf.Map // has the one socket
	attached link.Link
}

func (l *listener) Close() (err error) {
	if l.attached != nil {
		err = l.attached.Close()
	}
	return errors.Join(err, l.sockets.Close(), l.Listener.Close())
}

func (l *listener) steer(network *os.File, addr netip.Addr) error {
	raw, err := l.Listener.(*net.TCPListener).SyscallConn()
	if err != nil {
		return err
	}
	if l.sockets, err = ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.SockMap, KeySize: 4, ValueSize: 8, MaxEntries: 1}); err != nil {
		return err
	}
	if closed := raw.Control(func(fd uintptr) { err = l.sockets.Put(uint32(0), uint64(fd)) }); closed != nil || err != nil {
		return errors.Join(closed, err)
	}
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: "joule_reach", Type: ebpf.SkLookup, AttachType: ebpf.AttachSkLookup, Instructions: steering(addr, l.sockets)})
	if err != nil {
		return err
	}
	defer func() { _ = program.Close() }() // the link keeps it
	attached, err := link.AttachNetNs(int(network.Fd()), program)
	if err == nil {
		l.attached = attached
	}
	return err
}

// steering is the program: if a connection is for addr, it selects sockets[0]. The kernel refuses
// that choice for UDP, and gives IPv6 an address of 0.
func steering(addr netip.Addr, sockets *ebpf.Map) asm.Instructions {
	const localIP4, pass = 40, 1 // the offset in struct bpf_sk_lookup, and SK_PASS
	return asm.Instructions{
		asm.Mov.Reg(asm.R6, asm.R1),
		asm.LoadMem(asm.R2, asm.R6, localIP4, asm.Word),
		asm.JNE.Imm32(asm.R2, int32(binary.NativeEndian.Uint32(addr.AsSlice())), "done"),

		asm.StoreImm(asm.RFP, -4, 0, asm.Word),
		asm.LoadMapPtr(asm.R1, sockets.FD()),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, -4),
		asm.FnMapLookupElem.Call(),
		asm.JEq.Imm(asm.R0, 0, "done"),

		asm.Mov.Reg(asm.R7, asm.R0),
		asm.Mov.Reg(asm.R1, asm.R6),
		asm.Mov.Reg(asm.R2, asm.R7),
		asm.Mov.Imm(asm.R3, unix.BPF_SK_LOOKUP_F_REPLACE),
		asm.FnSkAssign.Call(),
		asm.Mov.Reg(asm.R1, asm.R7),
		asm.FnSkRelease.Call(),

		asm.Mov.Imm(asm.R0, pass).WithSymbol("done"),
		asm.Return(),
	}
}
