package join

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestTasksAreFoundByNomadsHelpers(t *testing.T) {
	proc := t.TempDir()
	for pid, command := range []string{
		"/usr/bin/nomad\x00logmon\x00", "/opt/nomad\x00executor\x00{}\x00", "nomad\x00docker_logger\x00",
		"/usr/bin/nomad\x00agent\x00", "nomad", "", "/usr/bin/grep\x00logmon\x00",
	} {
		testkit.WriteFile(t, filepath.Join(proc, fmt.Sprint(pid), "cmdline"), command)
	}
	if got := taskHelpers(proc); !slices.Equal(got, []string{"0", "1", "2"}) {
		t.Errorf("got the processes %v", got)
	}
}

func TestAClientThatWasSetUpByHandIsRecognised(t *testing.T) {
	for name, want := range map[string]bool{"joule.hcl": true, "joule.json": true, "joule.hcl.old": false} {
		dir := t.TempDir()
		testkit.WriteFile(t, filepath.Join(dir, "nomad.hcl"), `plugin "raw_exec" {}`)
		testkit.WriteFile(t, filepath.Join(dir, name), `plugin "nomad-driver-joule" {}`)
		if got := namesDriver(dir); got != want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestAPortIsTakenOnAnyAddress(t *testing.T) {
	listener := testkit.Must(net.Listen("tcp", "127.0.0.2:0"))
	defer func() { _ = listener.Close() }()
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	if !isTaken(port) {
		t.Error("a Nomad with another bind_addr is overlooked")
	}
}
