package plugin

import (
	"bufio"
	"errors"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	goplugin "github.com/hashicorp/go-plugin"

	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/agenttest"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/driver/release"
)

// spawn starts the plugin as Nomad has it: as a process of its own.
func spawn(t *testing.T) *agenttest.Client {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "JOULE_TEST_PLUGIN=1")
	return agenttest.Start(t, cmd)
}

// What a Nomad agent does with the binary when it starts, and what happens to
// it later: killed with SIGKILL, and gone together with the agent.
func TestPluginProcessLife(t *testing.T) {
	h := newHost(t)
	h.killHostd(t)
	cfg := Config{HostdConfig: h.config, HostdBinary: os.Args[0], StartHostd: true}
	untouched := func(when string) {
		t.Helper()
		if entries, err := os.ReadDir(h.dir); err != nil || len(entries) != 1 {
			t.Fatalf("%s: got %v, %v in data_dir, want hostd.hcl only", when, entries, err)
		}
	}

	// First: its schemas.
	p := spawn(t)
	if info, err := p.PluginInfo(); err != nil || info.Name != Name || info.PluginVersion != release.Version() {
		t.Fatalf("got %+v, %v", info, err)
	}
	if _, err := p.ConfigSchema(); err != nil {
		t.Fatal(err)
	}
	p.Kill()
	untouched("schemas")

	// Second: whether its configuration is good, without an agent's.
	p = spawn(t)
	if err := p.SetConfig(h.pluginConfig(t, cfg, false)); err != nil {
		t.Fatal(err)
	}
	bad := h.pluginConfig(t, Config{HostdConfig: "x", StartHostd: true, HostdBinary: "y"}, false)
	if err := p.SetConfig(bad); err == nil || !strings.Contains(err.Error(), "hostd_config: must be absolute") || !strings.Contains(err.Error(), "hostd_binary: must be absolute") {
		t.Errorf("got %v, want both faults", err)
	}
	p.Kill()
	untouched("validation")

	// Third: in earnest.
	p = spawn(t)
	if err := p.SetConfig(h.pluginConfig(t, cfg, true)); err != nil {
		t.Fatal(err)
	}
	untouched("configuration")
	fingerprints, err := p.Fingerprint(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if fp := within(t, fingerprintWait+time.Second, fingerprints, "fingerprint"); fp.Health != nomadpb.FingerprintResponse_HEALTHY {
		t.Fatalf("got %+v, want healthy", fp)
	}
	tc := task(t, TaskConfig{Command: "virtual", Args: []string{"6"}})
	handle, err := p.StartTask(tc)
	if err != nil {
		t.Fatal(err)
	}
	wait, err := p.WaitTask(t.Context(), tc.Id)
	if err != nil {
		t.Fatal(err)
	}

	// kill -9 of the plugin: Nomad starts another and recovers.
	pid := p.Pid()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if x := within(t, 10*time.Second, wait, "end of the wait"); x.Err == nil {
		t.Errorf("got %+v, want an error: the plugin is gone, the task is not", x)
	}
	p.Kill()
	p = spawn(t)
	if err := p.SetConfig(h.pluginConfig(t, cfg, true)); err != nil {
		t.Fatal(err)
	}
	if err := p.RecoverTask(handle); err != nil {
		t.Fatalf("recover: %v", err)
	}

	// The agent ends and ends the plugin (SIGTERM of the agent): hostd stays.
	p.Kill()
	if got := h.starts(t); len(got) != 1 || syscall.Kill(got[0], 0) != nil {
		t.Errorf("got hostd started as %v, want one that is alive", got)
	}
	p = spawn(t)
	if err := p.SetConfig(h.pluginConfig(t, cfg, true)); err != nil {
		t.Fatal(err)
	}
	if err := p.RecoverTask(handle); err != nil {
		t.Fatalf("recover: %v", err)
	}
	if wait, err = p.WaitTask(t.Context(), tc.Id); err != nil {
		t.Fatal(err)
	}
	if err := p.StopTask(tc.Id, time.Minute, "SIGUSR1"); err != nil {
		t.Fatal(err)
	}
	if x := within(t, 10*time.Second, wait, "exit"); x.ExitCode != 6 || x.Err != nil {
		t.Errorf("got %+v, want exit code 6", x)
	}
	if err := p.DestroyTask(tc.Id, false); err != nil {
		t.Errorf("destroy: %v", err)
	}
	if got := h.starts(t); len(got) != 1 {
		t.Errorf("got hostd started %d times, want once", len(got))
	}
}

// An agent that is killed leaves the plugin to its successor. What it logs then
// has no reader.
func TestPluginOutlivesItsAgent(t *testing.T) {
	h := newHost(t)
	h.killHostd(t)
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "JOULE_TEST_PLUGIN=1", "PLUGIN_PROTOCOL_VERSIONS=2", nomadplugin.Handshake.MagicCookieKey+"="+nomadplugin.Handshake.MagicCookieValue)
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	defer func() {
		_ = cmd.Process.Kill()
		<-ended
	}()
	// "core version|protocol version|network|address|protocol"
	said, err := bufio.NewReader(stdout).ReadString('\n')
	part := strings.Split(strings.TrimSpace(said), "|")
	if err != nil || len(part) < 5 {
		t.Fatalf("got %q, %v, want go-plugin's greeting", said, err)
	}
	if err := errors.Join(stdout.Close(), stderr.Close()); err != nil {
		t.Fatal(err)
	}
	go func() { ended <- cmd.Wait() }()

	p := agenttest.Reattach(t, &goplugin.ReattachConfig{
		Protocol: goplugin.ProtocolGRPC, ProtocolVersion: 2, Pid: cmd.Process.Pid, Addr: &net.UnixAddr{Net: part[2], Name: part[3]}})
	if err := p.SetConfig(h.pluginConfig(t, Config{HostdConfig: h.config, HostdBinary: os.Args[0], StartHostd: true}, true)); err != nil {
		t.Fatal(err)
	}
	fingerprints, err := p.Fingerprint(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	// It starts hostd for it, and logs that.
	if fp := within(t, fingerprintWait+time.Second, fingerprints, "fingerprint"); fp.Health != nomadpb.FingerprintResponse_HEALTHY {
		t.Errorf("got %+v, want healthy", fp)
	}
	select {
	case err := <-ended:
		ended <- err
		t.Errorf("the plugin ended: %v", err)
	default:
	}
}
