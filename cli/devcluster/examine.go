package devcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/doctor"
)

const (
	// trialWait bounds the trial of a container.
	trialWait = 30 * time.Second
	// stateParentMax keeps the paths of the cluster's unix sockets within the kernel's 107 bytes.
	stateParentMax = 40
)

// examine refuses a machine on which no cluster can run, and sets Reduced if containers can't.
func (p *Programs) examine(ctx context.Context) error {
	if err := checkLoopback(); err != nil {
		return err
	}
	if p.Runner == runnerProcess {
		p.Reduced = "-runner is process"
		return nil
	}
	p.Reduced = p.whyNoContainers(ctx)
	if p.Reduced != "" && p.Runner == runnerContainer {
		return fmt.Errorf("-runner: containers can't run: %s", p.Reduced)
	}
	return ctx.Err()
}

func checkLoopback() error {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err == nil {
		defer func() { _ = ln.Close() }()
		var conn net.Conn
		conn, err = net.DialTimeout("tcp", ln.Addr().String(), 5*time.Second)
		if err == nil {
			return conn.Close()
		}
	}
	return fmt.Errorf("this machine can't connect to its own 127.0.0.1 (%w): run `ip link set lo up`, or open the loopback in its firewall", err)
}

// whyNoContainers runs a container, and returns "" if that works.
func (p *Programs) whyNoContainers(ctx context.Context) string {
	if os.Geteuid() != 0 {
		return "this user isn't root"
	}
	machine := doctor.Machine("")
	if err := machine.MakeCgroup(); err != nil {
		return "cgroups can't be created"
	}
	if p.Runtime == "" {
		return "there is no runc"
	}
	ctx, cancel := context.WithTimeout(ctx, trialWait)
	defer cancel()
	if err := machine.Trial(ctx, p.Runtime); err != nil {
		firstLine, _, _ := strings.Cut(err.Error(), "\n")
		return "runc fails: " + firstLine
	}
	return ""
}

// SayReduced tells what is reduced, if tasks run as plain processes.
func (p *Programs) SayReduced(out io.Writer) {
	if p.Reduced == "" {
		return
	}
	say(out, "Tasks run as plain processes, because %s: no isolation, no images, coarser time stamps.", p.Reduced)
	say(out, "For containers, run this as root with runc, on a machine or in a privileged container.\n")
}

// makeStateDir makes a cluster's directory in TMPDIR, or elsewhere if TMPDIR is unsuitable.
func makeStateDir(prefix string) (string, error) {
	var errs []error
	for _, parent := range []string{os.TempDir(), "/tmp", "/var/tmp", "/dev/shm"} {
		var fs unix.Statfs_t
		if len(parent) > stateParentMax || !strings.HasPrefix(parent, "/") {
			continue
		}
		if unix.Statfs(parent, &fs) == nil && fs.Flags&unix.ST_NOEXEC != 0 {
			continue // tasks run programs from there
		}
		dir, err := os.MkdirTemp(parent, prefix)
		if err == nil {
			return dir, nil
		}
		errs = append(errs, err)
	}
	advice := fmt.Errorf("no place for temporary files: set TMPDIR to a writable directory that allows programs, with a path of at most %d bytes", stateParentMax)
	return "", errors.Join(advice, errors.Join(errs...))
}

// defaultInterface returns the interface of the default route, or the loopback if there is none.
// Nomad's own search needs the program ip and a default route.
func defaultInterface() string {
	routes, _ := os.ReadFile("/proc/thread-self/net/route")
	for line := range strings.Lines(string(routes)) {
		// The columns are: interface, destination, gateway, flags, references, use, metric, mask.
		f := strings.Fields(line)
		if len(f) > 7 && f[1] == "00000000" && f[7] == "00000000" && hasAddress(f[0]) {
			return f[0]
		}
	}
	return "lo"
}

func hasAddress(name string) bool {
	device, err := net.InterfaceByName(name)
	if err != nil {
		return false
	}
	addrs, err := device.Addrs()
	return err == nil && len(addrs) > 0
}
