package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/testkit"
)

// fakeInit echoes at port 7, and otherwise prints its request.
func fakeInit(ctx context.Context, s app.Session) (int, error) {
	switch request := strings.Join(s.Command[2:], " "); {
	case request == "dial localhost:7":
		_, _ = fmt.Fprintf(s.Out, "%c", batchinit.Connected)
		_, err := io.Copy(s.Out, s.In)
		return 0, err
	case s.Command[2] == batchinit.Dial:
		_, _ = fmt.Fprintln(s.Err, "connection refused")
		return 1, nil
	case request == "shell wait":
		<-ctx.Done()
		return 0, ctx.Err()
	case s.Sizes != nil:
		_, _ = fmt.Fprint(s.Out, request, <-s.Sizes)
	default:
		_, _ = fmt.Fprint(s.Out, request)
	}
	return 3, nil
}

func connect(t *testing.T) *ssh.Client {
	dir := t.TempDir()
	key, err := HostKey(dir)
	testkit.NoError(t, err)
	again, err := HostKey(dir)
	testkit.NoError(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.NoError(t, err)
	defer func() { _ = l.Close() }()
	served := make(chan error, 1)
	go func() {
		conn, err := l.Accept()
		if err == nil {
			err = errors.Join(Task(fakeInit).ServeSSH(context.Background(), conn, conn, key), conn.Close())
		}
		served <- err
	}()
	client, err := ssh.Dial("tcp", l.Addr().String(), &ssh.ClientConfig{HostKeyCallback: ssh.FixedHostKey(again.PublicKey())})
	testkit.NoError(t, err)
	t.Cleanup(func() {
		_ = client.Close()
		testkit.NoError(t, <-served)
	})
	return client
}

func newSession(t *testing.T, client *ssh.Client) *ssh.Session {
	s, err := client.NewSession()
	testkit.NoError(t, err)
	return s
}

func exitOf(err error) int {
	if exit, ok := errors.AsType[*ssh.ExitError](err); ok {
		return exit.ExitStatus()
	}
	return -1
}

func TestSessions(t *testing.T) {
	client := connect(t)
	if out, err := newSession(t, client).Output("ls -l"); string(out) != "shell ls -l" || exitOf(err) != 3 {
		t.Errorf("a command: got %q, %v", out, err)
	}
	s := newSession(t, client)
	testkit.NoError(t, s.RequestPty("xterm", 24, 80, nil))
	testkit.NoError(t, s.WindowChange(50, 132))
	if out, _ := s.Output("top"); string(out) != "shell top{50 132}" {
		t.Errorf("a terminal: got %q", out)
	}
	s = newSession(t, client)
	testkit.NoError(t, s.Start("wait"))
	_, err := s.SendRequest("eow@openssh.com", false, nil)
	testkit.NoError(t, err)
	if err := s.Wait(); exitOf(err) != exitBrokenPipe {
		t.Errorf("closed output: got %v", err)
	}
}

func TestTaskGetsNoWayIntoThisMachine(t *testing.T) {
	client := connect(t)
	_, reverse := client.Listen("tcp", "127.0.0.1:8080")
	_, reverseUnix := client.ListenUnix("/tmp/socket")
	_, _, tunnel := client.OpenChannel("tun@openssh.com", nil)
	x11, _ := newSession(t, client).SendRequest("x11-req", true, ssh.Marshal(struct{ Text string }{"x"}))
	forwardedAgent := agent.RequestAgentForwarding(newSession(t, client))
	if reverse == nil || reverseUnix == nil || tunnel == nil || x11 || forwardedAgent == nil {
		t.Errorf("want five refusals, got %v, %v, %v, %v, %v", reverse, reverseUnix, tunnel, x11, forwardedAgent)
	}
}

// echoes checks that a connection answers after its input has ended.
func echoes(t *testing.T, conn net.Conn, err error) {
	t.Helper()
	testkit.NoError(t, err)
	_, err = io.WriteString(conn, "ping")
	testkit.NoError(t, errors.Join(err, conn.(interface{ CloseWrite() error }).CloseWrite()))
	if got, err := io.ReadAll(conn); string(got) != "ping" {
		t.Errorf("got %q, %v", got, err)
	}
	_ = conn.Close()
}

func TestForwarding(t *testing.T) {
	client := connect(t)
	conn, err := client.Dial("tcp", "localhost:7")
	echoes(t, conn, err)
	if _, err := client.Dial("tcp", "localhost:8"); !strings.Contains(fmt.Sprint(err), "connection refused") {
		t.Errorf("a closed port: got %v", err)
	}

	l, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- Task(fakeInit).Forward(ctx, l, "localhost:7", func(err error) { t.Error(err) }) }()
	conn, err = net.Dial("tcp", l.Addr().String())
	echoes(t, conn, err)
	cancel()
	testkit.NoError(t, <-ended)
}
