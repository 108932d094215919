// Package wan gives a network namespace the delay and loss of a long line.
package wan

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/oci"
)

// Line delays and drops the packets on the loopback of one network namespace. It routes them out
// through a tun device and writes them back later, so the kernel's own TCP meets the loss. That
// needs no netem.
type Line struct {
	Cut     atomic.Bool  // drop every packet
	Dropped atomic.Int64 // packets lost by chance
	Passed  atomic.Int64
	Jitter  atomic.Int64 // the most that is added to a packet's delay, in nanoseconds

	tun     *os.File
	oneWay  time.Duration
	loss    float64
	running sync.WaitGroup
}

const packetsMax = 16384 // on the line at once

// Open puts a line into the network namespace of a process. It carries the TCP connections
// to the ports, or all if there are none.
func Open(pid int, ports []string, roundTrip time.Duration, loss float64) (*Line, error) {
	return OpenIn(fmt.Sprintf("/proc/%d/ns/net", pid), 0, ports, roundTrip, loss)
}

// OpenIn is Open for the namespace at a path. Its lines must be opened in the order of their numbers, from 0.
func OpenIn(namespace string, number int, ports []string, roundTrip time.Duration, loss float64) (*Line, error) {
	l := &Line{oneWay: roundTrip / 2, loss: loss}
	tunName := fmt.Sprint("wan", number)
	err := oci.InNetwork(namespace, func() (err error) {
		l.tun, err = openTun(tunName)
		if err != nil {
			return err
		}
		l.start()
		return divert(tunName, number, ports)
	})
	if err != nil {
		l.Close()
		return nil, fmt.Errorf("delay the network %s: %w", namespace, err)
	}
	return l, nil
}

func openTun(tunName string) (*os.File, error) {
	request, err := unix.NewIfreq(tunName)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		_ = unix.Close(fd)
		return nil, fmt.Errorf("make a tun device: %w", err)
	}
	return os.NewFile(uintptr(fd), tunName), nil
}

// divert routes packets to the tun device before the kernel finds that they are local.
func divert(tunName string, number int, ports []string) error {
	for setting, value := range map[string]string{
		tunName + "/route_localnet": "1", tunName + "/accept_local": "1", tunName + "/rp_filter": "0", "all/rp_filter": "0",
	} {
		if err := os.WriteFile("/proc/sys/net/ipv4/conf/"+setting, []byte(value), 0); err != nil {
			return err
		}
	}
	table := fmt.Sprint(" table ", 100+number)
	script := []string{"link set " + tunName + " txqueuelen 16384 up", "route add 127.0.0.1 dev " + tunName + " src 127.0.0.1" + table}
	if number == 0 {
		script = append(script, "rule add pref 100 table local", "rule del pref 0")
	}
	for _, port := range ports {
		script = append(script, "rule add pref 10 iif lo ipproto tcp dport "+port+table, "rule add pref 10 iif lo ipproto tcp sport "+port+table)
	}
	if len(ports) == 0 {
		script = append(script, "rule add pref 10 iif lo ipproto tcp"+table)
	}
	ip := exec.Command("ip", "-batch", "-")
	ip.Stdin = strings.NewReader(strings.Join(script, "\n") + "\n")
	if out, err := ip.CombinedOutput(); err != nil {
		return fmt.Errorf("ip: %w: %s", err, out)
	}
	return nil
}

func (l *Line) start() {
	type packet struct {
		bytes []byte
		due   time.Time
	}
	queue := make(chan packet, packetsMax)
	l.running.Go(func() {
		defer close(queue)
		buf := make([]byte, 1<<16)
		for {
			n, err := l.tun.Read(buf)
			switch {
			case err != nil:
				return
			case l.Cut.Load():
			case rand.Float64() < l.loss:
				l.Dropped.Add(1)
			default:
				l.Passed.Add(1)
				delay := l.oneWay + time.Duration(rand.Int64N(l.Jitter.Load()+1))
				queue <- packet{append([]byte(nil), buf[:n]...), time.Now().Add(delay)}
			}
		}
	})
	l.running.Go(func() {
		for p := range queue {
			if wait := time.Until(p.due); wait > 0 {
				<-time.After(wait)
			}
			_, _ = l.tun.Write(p.bytes) // one more lost packet
		}
	})
}

// Close removes the tun device, and with it the route: packets take the loopback again.
func (l *Line) Close() {
	if l.tun != nil {
		_ = l.tun.Close()
	}
	l.running.Wait()
}
