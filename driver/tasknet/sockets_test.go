package tasknet

import (
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

// The task has a listener, a connection that it has accepted, one to itself, and an outgoing one in a child.
func TestResetOutgoing(t *testing.T) {
	listen := func() *net.TCPListener {
		ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		testkit.NoError(t, err)
		t.Cleanup(func() { _ = ln.Close() })
		return ln
	}
	connect := func(ln *net.TCPListener) (client, server *net.TCPConn) {
		client, err := net.DialTCP("tcp", nil, ln.Addr().(*net.TCPAddr))
		testkit.NoError(t, err)
		server, err = ln.AcceptTCP()
		testkit.NoError(t, err)
		t.Cleanup(func() { _, _ = client.Close(), server.Close() })
		return client, server
	}
	own := listen()
	_, accepted := connect(own)
	internal, _ := connect(own)
	outgoing, database := connect(listen())

	task := exec.Command("sh", "-c", "exec 7<&0; (echo; read -r _ <&7) & exec 6<&-; echo; wait")
	for _, socket := range []interface{ File() (*os.File, error) }{own, accepted, internal, outgoing} {
		file, err := socket.File()
		testkit.NoError(t, err)
		t.Cleanup(func() { _ = file.Close() })
		task.ExtraFiles = append(task.ExtraFiles, file)
	}
	in, err := task.StdinPipe()
	testkit.NoError(t, err)
	out, err := task.StdoutPipe()
	testkit.NoError(t, err)
	testkit.NoError(t, task.Start())
	defer func() { _, _ = in.Close(), task.Wait() }()
	_, err = io.ReadFull(out, make([]byte, 2))
	testkit.NoError(t, err)
	pid := func() (int, error) { return task.Process.Pid, nil }

	ports, err := Listening(pid)
	if errors.Is(err, syscall.EPERM) || errors.Is(err, syscall.ENOSYS) {
		t.Skip("needs pidfd_getfd: ", err)
	}
	if want := []uint16{uint16(own.Addr().(*net.TCPAddr).Port)}; err != nil || !slices.Equal(ports, want) {
		t.Errorf("got the ports %v, %v; want %v", ports, err, want)
	}
	if n, err := ResetOutgoing(pid); n != 1 || err != nil {
		t.Fatalf("reset %d connections, %v; want 1", n, err)
	}
	testkit.NoError(t, database.SetDeadline(time.Now().Add(time.Minute)))
	if _, err := database.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the other side read %v, want a reset", err)
	}
}
