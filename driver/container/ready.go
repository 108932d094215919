package container

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nofollow"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/tasknet"
)

// A Probe checks a running task's readiness. It returns nil if the task is ready, and a
// short reason otherwise.
type Probe func(ctx context.Context) error

// probeWait bounds one answer.
const probeWait = time.Second

// Probe returns a pool member's readiness probe. from is where this run's log begins.
func (p *process) Probe(req *hostapi.StartRequest, from LogMarks) Probe {
	switch k := req.Pool; {
	case k.ReadyHTTP != "":
		public, _ := url.Parse(req.Env[publicURLVariable]) // without one, the check names the loopback
		return func(ctx context.Context) error {
			return p.explainRefusal(req, probeHTTPAs(ctx, k.ReadyHTTP, public, p.Pid))
		}
	case k.ReadyFile != "":
		return func(context.Context) error { return probeFile(k.ReadyFile, p.Pid) }
	case k.ReadyLog != "":
		return newLogProbe(req, from).probe
	case req.Service != nil:
		return func(ctx context.Context) error { return p.explainRefusal(req, probePort(ctx, req.Service.Port, p.Pid)) }
	}
	return func(context.Context) error { return nil }
}

// publicURLVariable has the job's metadata joule_url. As a key of the task's config, older hosts would refuse it.
const publicURLVariable = "NOMAD_META_joule_url"

// finding is a failed probe that shows what the task does instead.
type finding struct {
	error
	text string
}

func (f finding) Finding() string { return f.text }
func (f finding) Unwrap() error   { return f.error }

// explainRefusal adds the task's ports to a refused connection, if its service's port isn't among them.
func (p *process) explainRefusal(req *hostapi.StartRequest, err error) error {
	const shownMax = 5
	if req.Service == nil || !errors.Is(err, syscall.ECONNREFUSED) {
		return err
	}
	ports, _ := tasknet.Listening(p.Pid) // the refusal alone must do
	if len(ports) == 0 || slices.Contains(ports, uint16(req.Service.Port)) {
		return err
	}
	list := strings.Trim(fmt.Sprint(ports[:min(len(ports), shownMax)]), "[]")
	return finding{err, fmt.Sprintf("it listens on port %s, and not on %d", list, req.Service.Port)}
}

// checkProbe refuses a probe or service that can't work with the task's runtime or log
// settings.
func checkProbe(req *hostapi.StartRequest, f oci.Found) error {
	switch k := req.Pool; {
	case f.OwnKernel && len(req.Reach) > 0:
		return fmt.Errorf("reach: tasks of %s have no private names: leave out runtime, or name another one", f.Name)
	case k == nil:
	case f.OwnKernel && k.ReportDir != "":
		return fmt.Errorf("pool.report_dir: the files of tasks of %s can't be read from outside: leave out runtime, or name another one", f.Name)
	case f.OwnKernel && req.Service != nil:
		return fmt.Errorf("service: tasks of %s can't be reached from outside: leave out runtime, or name another one", f.Name)
	case f.OwnKernel && k.ReadyHTTP+k.ReadyFile != "":
		return fmt.Errorf("pool: tasks of %s can't be asked from outside: say by ready_log when it is ready", f.Name)
	case k.ReadyLog != "" && req.StdoutPath == "" && req.StderrPath == "":
		return errors.New("pool.ready_log: the task has no log: leave out disabled = true in its logs block, and logging")
	}
	return nil
}

// probePort checks that a port accepts connections on the loopback of a process's network.
func probePort(ctx context.Context, port int, pid func() (int, error)) (first error) {
	for _, ip := range []string{"127.0.0.1", "::1"} {
		conn, err := tasknet.Dial(ctx, pid, net.JoinHostPort(ip, strconv.Itoa(port)))
		if err == nil {
			return conn.Close()
		}
		if first == nil {
			first = shortError(err)
		}
	}
	return first
}

// probeHTTPAs checks that a loopback URL answers 200 in a process's network. It sends the headers that a gateway
// adds to a request for public, which may be nil.
func probeHTTPAs(ctx context.Context, address string, public *url.URL, pid func() (int, error)) error {
	u, err := url.Parse(address)
	if err != nil {
		return err
	}
	hosts := []string{u.Hostname()}
	if hosts[0] == "localhost" { // dialling a name would leave the thread that is in the namespace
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
	if public != nil && public.Host != "" {
		req.Host = public.Host
		req.Header.Set("X-Forwarded-Host", public.Host)
		req.Header.Set("X-Forwarded-Proto", public.Scheme)
	}
	resp, err := client.Do(req)
	if err != nil {
		return shortError(err)
	}
	_ = resp.Body.Close() // nobody reads it
	if resp.StatusCode != http.StatusOK {
		status := strings.TrimSpace(fmt.Sprint(resp.StatusCode, " ", http.StatusText(resp.StatusCode)))
		return finding{fmt.Errorf("it answered %s", resp.Status), "the health check got " + status}
	}
	return nil
}

// shortError reduces an error to its cause, without the client's wrapping.
func shortError(err error) error {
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

// probeFile checks that a file exists in a process's root.
func probeFile(path string, pid func() (int, error)) error {
	n, err := pid()
	if err != nil {
		return err
	}
	f, err := nofollow.Within(fmt.Sprintf("/proc/%d/root", n), path, unix.O_PATH)
	if err != nil {
		return shortError(err)
	}
	_ = f.Close() // it was only looked for
	_, err = pid()
	return err
}
