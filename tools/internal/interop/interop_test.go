// Package interop runs the test suites of gRPC and Connect through a gateway and a relay.
package interop

import (
	"bytes"
	"encoding/binary"
	"flag"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/tools/testneeds"
)

var suites = flag.String("suites", "", "run the test suites of gRPC and Connect, whose programs are in this `directory`")

// roleForeign is the name under which a copy of this program becomes a suite's server.
const roleForeign = "interop-task"

func TestMain(m *testing.M) {
	if os.Args[0] == roleForeign {
		fmt.Fprintln(os.Stderr, foreignTask(os.Args[1:]))
		os.Exit(1)
	}
	testneeds.Isolate()
	os.Exit(m.Run())
}

// foreignTask becomes another project's server, in the network that it was started in.
func foreignTask(args []string) error {
	if err := loopback.Up(); err != nil {
		return err
	}
	return unix.Exec(args[0], args, os.Environ())
}

// behindGateway runs a suite's server as a task behind `joule gateway` and `joule relay`, and
// returns the gateway's address.
func behindGateway(t *testing.T, server string, stdin []byte) (*rig, netip.AddrPort) {
	t.Helper()
	if *suites == "" {
		t.Skip("make test-interop runs it")
	}
	testneeds.Root(t)
	b := &rig{t: t, dir: t.TempDir(), joule: "../../../bin/joule", told: make(chan struct{})}
	task := exec.Command("/proc/self/exe", filepath.Join(*suites, server), "-port", strconv.Itoa(taskPort))
	task.Args[0], task.Stdin, task.SysProcAttr = roleForeign, bytes.NewReader(stdin), &unix.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
	b.run(task)
	at := netip.MustParseAddrPort(b.reserve())
	b.names = []string{at.Addr().String()} // the suites' clients send what they dial as Host
	b.gateway(at.String(), b.reserve(), b.settlement(), task.Process.Pid)
	awaitTask(t, at)
	return b, at
}

// awaitTask waits until a request reaches the task, whatever that makes of it.
func awaitTask(t *testing.T, gateway netip.AddrPort) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if resp, err := http.Post("http://"+gateway.String(), "text/plain", nil); err == nil {
			_ = resp.Body.Close()
			if resp.Header.Get("Joule-Tries") == "1" {
				return
			}
		}
	}
	t.Fatal("no request reaches the task")
}

// grpc-go's interoperability tests, except those of Google's credentials, of load balancing
// and of latency.
func TestInteropGRPC(t *testing.T) {
	_, at := behindGateway(t, "server", nil)
	for _, name := range []string{"empty_unary", "large_unary", "client_streaming", "server_streaming", "ping_pong", "empty_stream",
		"timeout_on_sleeping_server", "cancel_after_begin", "cancel_after_first_response", "status_code_and_message",
		"special_status_message", "custom_metadata", "unimplemented_method", "unimplemented_service"} {
		client := exec.CommandContext(t.Context(), filepath.Join(*suites, "client"), "-server_host", at.Addr().String(), "-server_port", fmt.Sprint(at.Port()), "-test_case", name)
		if out, err := client.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", name, err, out)
		}
	}
}

const conformanceConfig = `features:
  versions: [%s]
  protocols: [%s]
  codecs: [CODEC_PROTO, CODEC_JSON]
  compressions: [COMPRESSION_IDENTITY, COMPRESSION_GZIP]
  supportsTls: false
  supportsHalfDuplexBidiOverHttp1: true
`

// connectrpc's conformance suite for servers, with its reference server as the task.
func TestInteropConnect(t *testing.T) {
	for name, tc := range map[string]struct {
		taskVersion         uint64
		versions, protocols string
	}{
		"h1 task":  {1, "HTTP_VERSION_1", "PROTOCOL_CONNECT, PROTOCOL_GRPC_WEB"},
		"h2c task": {2, "HTTP_VERSION_2", "PROTOCOL_CONNECT, PROTOCOL_GRPC_WEB, PROTOCOL_GRPC"},
	} {
		t.Run(name, func(t *testing.T) {
			b, at := behindGateway(t, "referenceserver", serverCompatRequest(tc.taskVersion))
			// The runner starts a command and asks it where it listens. This one names the gateway.
			out, err := exec.CommandContext(t.Context(), filepath.Join(*suites, "connectconformance"), "--mode", "server",
				"--conf", b.write("conformance.yaml", conformanceConfig, tc.versions, tc.protocols),
				"--", "sh", "-c", `cat >/dev/null; cat "$0"; exec sleep 600`, b.write("response", "%s", serverCompatResponse(at))).CombinedOutput()
			t.Logf("%s", out)
			if err != nil {
				t.Error(err)
			}
		})
	}
}

// The two messages below are those of connectrpc.conformance.v1. They are written by hand to
// keep the suite's dependencies out of this module.

func serverCompatRequest(httpVersion uint64) []byte {
	const versionField, limitField = 2, 6
	const receiveLimit = 200 << 10 // what the runner asks of every server
	return withLength(appendNumber(appendNumber(nil, versionField, httpVersion), limitField, receiveLimit))
}

func serverCompatResponse(at netip.AddrPort) []byte {
	const hostField, portField = 1, 2
	m := protowire.AppendString(protowire.AppendTag(nil, hostField, protowire.BytesType), at.Addr().String())
	return withLength(appendNumber(m, portField, uint64(at.Port())))
}

func appendNumber(m []byte, field protowire.Number, n uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(m, field, protowire.VarintType), n)
}

func withLength(m []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(m))), m...)
}
