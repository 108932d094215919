package interop

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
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
	domain   = "bench.test"
	address  = "serve.llm.acme"
	taskPort = 8080 // in its own network
	lease    = 7
	epoch    = 1
)

// rig is a real gateway and relay, with stand-ins for a settlement server and hostd.
type rig struct {
	joulev1connect.UnimplementedGatewayServiceHandler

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
func (b *rig) run(cmd *exec.Cmd) *exec.Cmd {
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

func (b *rig) reserve() string {
	b.t.Helper()
	addr, err := loopback.Reserve()
	if err != nil {
		b.t.Fatal(err)
	}
	return addr
}

func (b *rig) write(name, format string, args ...any) string {
	b.t.Helper()
	path := filepath.Join(b.dir, name)
	if err := os.WriteFile(path, fmt.Appendf(nil, format, args...), 0o644); err != nil {
		b.t.Fatal(err)
	}
	return path
}

// gateway starts `joule gateway`, and `joule relay` on what it takes for a host.
func (b *rig) gateway(addr, hosts, settlement string, task int) {
	data := filepath.Join(b.dir, "data")
	b.hostd(data, task)
	// The relay is first, so that it ends last: it would wait for the gateway's connections.
	b.run(b.command("relay", b.write("hostd.hcl", "data_dir = %q\nhost = \"h1\"\nservers = [%q]\n", data, settlement)))
	b.run(b.command("gateway", b.write("gateway.hcl", "domain = %q\ntrust_names = true\nhttp = %q\nhosts = %q\nadvertise = %[3]q\nservers = [%[4]q]\n", domain, addr, hosts, settlement)))
}

func (b *rig) command(name, config string) *exec.Cmd {
	cmd := exec.Command(b.joule, name, "-config", config)
	cmd.Args[0] = "joule-" + name // names its log
	return cmd
}

// settlement is a server that knows one service.
func (b *rig) settlement() (url string) {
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
func (b *rig) Follow(ctx context.Context, st *connect.BidiStream[joulev1.FollowRequest, joulev1.FollowResponse]) error {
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
func (b *rig) hostd(data string, pid int) {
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
