package e2e

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// connectProxy is a company's proxy: it wants a login, and alone knows the servers' names.
type connectProxy struct {
	to string // where every tunnel leads

	mu    sync.Mutex
	asked []string
}

func (p *connectProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodConnect || r.Header.Get("Proxy-Authorization") != "Basic YWRhOnNlY3JldA==" {
		w.WriteHeader(http.StatusProxyAuthRequired)
		return
	}
	p.mu.Lock()
	p.asked = append(p.asked, r.Host)
	p.mu.Unlock()
	server, err := net.Dial("tcp", p.to)
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	defer func() { _ = server.Close() }()
	client, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer func() { _ = client.Close() }()
	_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
	go func() { _, _ = io.Copy(client, server) }()
	_, _ = io.Copy(server, client)
}

func (p *connectProxy) wasAskedFor(addr string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Contains(p.asked, addr)
}

func TestCLIAndHostdUseTheProxy(t *testing.T) {
	p, err := builtPrograms()
	if err != nil {
		t.Skip(err)
	}
	dir, err := os.MkdirTemp("/tmp", "proxy")
	succeed(t, err)
	t.Cleanup(func() { succeed(t, os.RemoveAll(dir)) })
	var hellos sync.Map // the names that clients have asked the server for
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.TLS = &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		hellos.Store(hello.ServerName, true)
		return nil, nil
	}}
	server.StartTLS()
	defer server.Close()
	tunnels := &connectProxy{to: server.Listener.Addr().String()}
	proxy := httptest.NewServer(tunnels)
	defer proxy.Close()
	via := &url.URL{Scheme: "http", Host: proxy.Listener.Addr().String(), User: url.UserPassword("ada", "secret")}
	joule := func(proxyURL string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), p.Joule, args...)
		cmd.Env = []string{"HOME=" + dir, "HTTPS_PROXY=" + proxyURL}
		return cmd
	}
	reached := func(name string) error {
		if _, ok := hellos.Load(name); !ok || !tunnels.wasAskedFor(name+":7433") {
			return fmt.Errorf("%s hasn't been reached through the proxy", name)
		}
		return nil
	}

	_ = joule(via.String(), "host", "list", "--timeout", "30s", "--addr", "https://cli.invalid:7433").Run() // the certificate is another name's
	succeed(t, reached("cli.invalid"))
	out, _ := joule(proxy.URL, "host", "list", "--timeout", "30s", "--addr", "https://cli.invalid:7433").CombinedOutput()
	if !strings.Contains(string(out), "407") {
		t.Errorf("without the proxy's login: got %s", out)
	}

	config := filepath.Join(dir, "hostd.hcl")
	text := fmt.Sprintf("data_dir = %q\nhost = \"h\"\nservers = [\"https://hostd.invalid:7433\"]\nrunner = \"process\"\nallow_host_root = true\nallow_host_network = true\n", dir+"/data")
	succeed(t, os.WriteFile(config, []byte(text), 0o600))
	hostd := joule(via.String(), "hostd", "-config", config)
	succeed(t, hostd.Start())
	defer func() {
		_ = hostd.Process.Kill()
		_ = hostd.Wait()
	}()
	eventually(t, time.Minute, "hostd's session", func() error { return reached("hostd.invalid") })
}
