package container

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nofollow"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/tasknet"
)

// A Probe asks a task that runs whether it is ready; nil: it is. The error says in a few
// words why not.
type Probe func(ctx context.Context) error

// probeWait bounds one answer.
const probeWait = time.Second

// Probe returns how the task of a pool says that it is ready. from is where its log begins.
func (p *process) Probe(req *hostapi.StartRequest, from LogMarks) Probe {
	switch k := req.Pool; {
	case k.ReadyHTTP != "":
		return func(ctx context.Context) error { return askHTTP(ctx, k.ReadyHTTP, p.Pid) }
	case k.ReadyFile != "":
		return func(context.Context) error { return seekFile(k.ReadyFile, p.Pid) }
	case k.ReadyLog != "":
		return newLogProbe(req, from).ask
	case req.Service != nil:
		return func(ctx context.Context) error { return askPort(ctx, req.Service.Port, p.Pid) }
	}
	return func(context.Context) error { return nil }
}

// checkProbe refuses what can't be asked of a task from outside it.
func checkProbe(req *hostapi.StartRequest, f oci.Found) error {
	switch k := req.Pool; {
	case k == nil:
	case f.OwnKernel && req.Service != nil:
		return fmt.Errorf("service: tasks of %s can't be reached from outside: leave out runtime, or name another one", f.Name)
	case f.OwnKernel && k.ReadyHTTP+k.ReadyFile != "":
		return fmt.Errorf("pool: tasks of %s can't be asked from outside: say by ready_log when it is ready", f.Name)
	case k.ReadyLog != "" && req.StdoutPath == "" && req.StderrPath == "":
		return errors.New("pool.ready_log: the task has no log: leave out disabled = true in its logs block, and logging")
	}
	return nil
}

// askPort asks whether the process with that pid listens on a port of its loopback.
func askPort(ctx context.Context, port int, pid func() (int, error)) (first error) {
	for _, ip := range []string{"127.0.0.1", "::1"} {
		conn, err := tasknet.Dial(ctx, pid, net.JoinHostPort(ip, strconv.Itoa(port)))
		if err == nil {
			return conn.Close()
		}
		if first == nil {
			first = fewWords(err)
		}
	}
	return first
}

// askHTTP asks a URL of the loopback in the network of the process with that pid.
func askHTTP(ctx context.Context, address string, pid func() (int, error)) error {
	u, err := url.Parse(address)
	if err != nil {
		return err
	}
	hosts := []string{u.Hostname()}
	if hosts[0] == "localhost" { // names are for those who may look them up: a dial does that elsewhere
		hosts = []string{"127.0.0.1", "::1"}
	}
	client := &http.Client{
		Timeout:       probeWait,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10,
			DialContext: func(ctx context.Context, _, addr string) (conn net.Conn, err error) {
				_, port, err := net.SplitHostPort(addr)
				if err != nil {
					return nil, err
				}
				for _, h := range hosts {
					if conn, err = tasknet.Dial(ctx, pid, net.JoinHostPort(h, port)); err == nil {
						return conn, nil
					}
				}
				return nil, err
			},
		},
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return fewWords(err)
	}
	_ = resp.Body.Close() // nobody reads it
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("it answered %s", resp.Status)
	}
	return nil
}

// fewWords leaves out where in the client an error arose.
func fewWords(err error) error {
	var number syscall.Errno
	var timeout interface{ Timeout() bool }
	switch {
	case errors.Is(err, os.ErrProcessDone):
		return os.ErrProcessDone
	case errors.As(err, &number):
		return number
	case errors.As(err, &timeout) && timeout.Timeout():
		return fmt.Errorf("no answer within %v", probeWait)
	}
	var in *url.Error
	if errors.As(err, &in) {
		return in.Err
	}
	return err
}

// seekFile looks for a file in the root of the process with that pid.
func seekFile(path string, pid func() (int, error)) error {
	n, err := pid()
	if err != nil {
		return err
	}
	f, err := nofollow.Within(fmt.Sprintf("/proc/%d/root", n), path, unix.O_PATH)
	if err != nil {
		return fewWords(err)
	}
	_ = f.Close() // it was only looked for
	_, err = pid()
	return err
}
