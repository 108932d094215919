package proxybench

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/statefile"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/loopback"
)

const (
	domain  = "bench.test"
	address = "serve.llm.acme"
	host    = address + "." + domain
	lease   = 7
	epoch   = 1
)

// way is one that users take to the task.
type way struct {
	name  string
	addr  string
	pids  []int // what stands between them; of nothing: none
	relay []int
}

// start starts everything. The first way is the task's own, the second nginx's.
func start(t *testing.T) []way {
	t.Helper()
	b := newBench(t)
	at, pid := b.task()
	settlement := b.settlement()
	ways := []way{{name: "no proxy", addr: at}, b.nginx(at), b.haproxy(at), b.caddy(at), b.frp(at, b.reserve())}
	if *profile != "" {
		dir, err := filepath.Abs(*profile)
		if err != nil {
			t.Fatal(err)
		}
		*profile = dir
	}
	for _, own := range []struct {
		name string
		args []string
	}{
		{"joule gateway without tunnel", []string{roleHandler, *profile, at, settlement}},
		{"Go's ReverseProxy", []string{roleProxy, *profile, at}},
		{"Go's server, no proxy", []string{roleServer, *profile}},
	} {
		cmd, addr := b.own(nil, own.args...)
		ways = append(ways, way{name: own.name, addr: addr, pids: []int{cmd.Process.Pid}})
	}
	ways = append(ways, b.gateway(b.reserve(), b.reserve(), settlement, pid))
	kept := ways[:2]
	for _, w := range ways[2:] {
		if regexp.MustCompile(*only).MatchString(w.name) {
			kept = append(kept, w)
		}
	}
	for _, w := range kept {
		b.answers(w.addr)
	}
	return kept
}

func newBench(t *testing.T) *bench {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Fatal("the task needs a network of its own, which takes root")
	}
	joule, err := filepath.Abs("../../bin/joule")
	if err != nil {
		t.Fatal(err)
	}
	return &bench{t: t, dir: t.TempDir(), joule: joule, told: make(chan struct{})}
}

type bench struct {
	t     *testing.T
	dir   string
	joule string
	key   ed25519.PublicKey // the host's
	names []string          // the service's own

	mu    sync.Mutex
	gates []hostapi.Gateway
	told  chan struct{} // closed once gates are known
}

// run has a program run until the test ends.
func (b *bench) run(cmd *exec.Cmd) *exec.Cmd {
	b.t.Helper()
	if cmd.Stderr == nil {
		log, err := os.Create(filepath.Join(b.dir, filepath.Base(cmd.Args[0])+".log"))
		if err != nil {
			b.t.Fatal(err)
		}
		defer func() { _ = log.Close() }()
		cmd.Stderr = log
		b.t.Cleanup(func() {
			if text, err := os.ReadFile(log.Name()); err == nil && b.t.Failed() {
				b.t.Logf("%s said:\n%s", cmd.Args[0], text)
			}
		})
	}
	if err := cmd.Start(); err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() {
		_ = cmd.Process.Signal(unix.SIGTERM)
		late := time.AfterFunc(5*time.Second, func() { _ = cmd.Process.Kill() })
		defer late.Stop()
		_ = cmd.Wait()
	})
	return cmd
}

// own runs a copy of this program and returns its first word.
func (b *bench) own(change func(*exec.Cmd), args ...string) (*exec.Cmd, string) {
	b.t.Helper()
	cmd := exec.Command("/proc/self/exe")
	cmd.Args = args
	r, w, err := os.Pipe()
	if err != nil {
		b.t.Fatal(err)
	}
	defer func() { _, _ = r.Close(), w.Close() }()
	cmd.Stdout = w
	if change != nil {
		change(cmd)
	}
	b.run(cmd)
	_ = w.Close()
	word, err := firstLine(r)
	if err != nil {
		b.t.Fatalf("%s: %v", args[0], err)
	}
	return cmd, word
}

func (b *bench) task() (addr string, pid int) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.t.Fatal(err)
	}
	defer func() { _ = ln.Close() }()
	f, err := ln.(*net.TCPListener).File()
	if err != nil {
		b.t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	cmd, _ := b.own(func(cmd *exec.Cmd) {
		cmd.ExtraFiles, cmd.SysProcAttr = []*os.File{f}, &unix.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
	}, roleTask)
	return ln.Addr().String(), cmd.Process.Pid
}

// answers waits for a first answer.
func (b *bench) answers(addr string) {
	b.t.Helper()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		req, err := http.NewRequest(http.MethodGet, "http://"+addr, nil)
		if err != nil {
			b.t.Fatal(err)
		}
		req.Host = host
		resp, err := http.DefaultClient.Do(req)
		if err == nil {
			_ = resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				return
			}
			err = errors.New(resp.Status)
		}
		if time.Now().After(deadline) {
			b.t.Fatalf("%s: %v", addr, err)
		}
	}
}

func (b *bench) reserve() string {
	b.t.Helper()
	addr, err := loopback.Reserve()
	if err != nil {
		b.t.Fatal(err)
	}
	return addr
}

func (b *bench) write(name, format string, args ...any) string {
	b.t.Helper()
	path := filepath.Join(b.dir, name)
	if err := os.WriteFile(path, fmt.Appendf(nil, format, args...), 0o644); err != nil {
		b.t.Fatal(err)
	}
	return path
}

// gateway starts `joule gateway`, and `joule relay` on what it takes for a host.
func (b *bench) gateway(addr, hosts, settlement string, task int) way {
	data := filepath.Join(b.dir, "data")
	b.hostd(data, task)
	// The relay is first, so that it ends last: it would wait for the gateway's connections.
	r := b.run(b.command("relay", roleRelay, b.write("hostd.hcl", "data_dir = %q\nhost = \"h1\"\nservers = [%q]\n", data, settlement)))
	g := b.run(b.command("gateway", roleGateway, b.write("gateway.hcl", "domain = %q\ntrust_names = true\nhttp = %q\nhosts = %q\nadvertise = %[3]q\nservers = [%[4]q]\n", domain, addr, hosts, settlement)))
	return way{name: "joule gateway and relay", addr: addr, pids: []int{g.Process.Pid}, relay: []int{r.Process.Pid}}
}

// command is one of joule's, or its double that leaves a profile.
func (b *bench) command(name, double, config string) *exec.Cmd {
	cmd := exec.Command(b.joule, name, "-config", config)
	if *profile != "" {
		cmd = exec.Command("/proc/self/exe", *profile, config)
	}
	cmd.Args[0] = double // names its log, too
	return cmd
}

// settlement is a server that knows one service.
func (b *bench) settlement() (url string) {
	key, err := hostd.PublicKey(filepath.Join(b.dir, "data"))
	if err != nil {
		b.t.Fatal(err)
	}
	b.key = key
	mux := http.NewServeMux()
	mux.Handle(joulev1connect.NewGatewayServiceHandler(b))
	s := &http.Server{Handler: mux, Protocols: new(http.Protocols)}
	s.Protocols.SetUnencryptedHTTP2(true)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.t.Fatal(err)
	}
	go func() { _ = s.Serve(ln) }()
	b.t.Cleanup(func() { _ = s.Close() })
	return "http://" + ln.Addr().String()
}

// Follow implements joulev1connect.GatewayServiceHandler.
func (b *bench) Follow(ctx context.Context, st *connect.BidiStream[joulev1.FollowRequest, joulev1.FollowResponse]) error {
	first, err := st.Receive()
	if err != nil {
		return err
	}
	if g := first.GetHello().GetGateway(); g.GetAddress() != "" {
		b.mu.Lock()
		if b.gates == nil {
			close(b.told)
		}
		b.gates = []hostapi.Gateway{{Address: g.Address, PublicKey: g.PublicKey, Name: g.Name}}
		b.mu.Unlock()
	}
	go func() { // loads
		for err := error(nil); err == nil; {
			_, err = st.Receive()
		}
	}()
	if err := st.Send(&joulev1.FollowResponse{Whole: true, Services: []*joulev1.Service{{Pool: 1, Customer: "acme", Address: address, Names: b.names, MaxConcurrency: 1000, HostKeys: [][]byte{b.key},
		Slots: []*joulev1.ServiceSlot{{Slot: 1, LeaseId: lease, Epoch: epoch, Host: "h1", HostKey: b.key, State: joulev1.SlotState_SLOT_STATE_RUNNING}}}}}); err != nil {
		return err
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if err := st.Send(&joulev1.FollowResponse{}); err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// hostd says to a relay what hostd would.
func (b *bench) hostd(data string, pid int) {
	dir := filepath.Join(b.dir, "task")
	boot, _, err := machine.BootID()
	if err == nil {
		err = os.Mkdir(dir, 0o755)
	}
	if err == nil {
		err = statefile.Put(filepath.Join(dir, shim.StartedFile), shim.Started{Pid: pid, StartTime: startTime(b.t, pid), BootID: boot})
	}
	if err != nil {
		b.t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/relay", func(w http.ResponseWriter, r *http.Request) {
		var word hostapi.RelayStatus
		if err := json.NewDecoder(r.Body).Decode(&word); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		select {
		case <-b.told:
		case <-r.Context().Done():
			return
		}
		if word.Applied == 1 { // there is never any more
			select {
			case <-time.After(10 * time.Second):
			case <-r.Context().Done():
				return
			}
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		_ = json.NewEncoder(w).Encode(hostapi.RelayUpdate{Number: 1, Servers: []hostapi.ServerGateways{{Server: "s1", Reported: true, Gateways: b.gates}},
			Tasks: []hostapi.ServedTask{{Lease: lease, Epoch: epoch, Runs: true, Port: taskPort, Dir: dir}}})
	})
	ln, err := net.Listen("unix", filepath.Join(data, "hostd.sock"))
	if err != nil {
		b.t.Fatal(err)
	}
	s := &http.Server{Handler: mux}
	go func() { _ = s.Serve(ln) }()
	b.t.Cleanup(func() { _ = s.Close() })
}

// startTime is by what a process is told from a later one with its pid.
func startTime(t *testing.T, pid int) (ticks uint64) {
	t.Helper()
	f, err := os.Open(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	text, err := io.ReadAll(f)
	if err != nil {
		t.Fatal(err)
	}
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	if _, err := fmt.Sscan(fields[19], &ticks); err != nil {
		t.Fatal(err)
	}
	return ticks
}
