package hostd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
)

func TestRealTasksFollowDNSAcrossKill9OfHostd(t *testing.T) {
	if !nettest.Isolate(t) {
		return
	}
	if err := exec.Command("ip", "link", "set", "lo", "up").Run(); err != nil {
		t.Skip("needs ip: ", err)
	}
	setDNS := func(server string) { // by a new file, as DHCP clients do
		path := filepath.Join(t.TempDir(), "resolv.conf")
		if err := errors.Join(os.WriteFile(path, []byte("nameserver "+server+"\n"), 0o644), unix.Mount(path, machine.ResolvConf, "", unix.MS_BIND, "")); err != nil {
			t.Skip("needs a resolv.conf to mount over: ", err)
		}
		t.Cleanup(func() { _ = unix.Unmount(machine.ResolvConf, unix.MNT_DETACH) })
	}
	plugins := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(plugins, []byte("nameserver 192.0.2.9\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	setDNS("192.0.2.1")
	r := newImageRig(t, "")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	pids := map[string]int{}
	for want, mounts := range map[string][]hostapi.Mount{
		"nameserver 192.0.2.2\n":             nil,
		"search job\nnameserver 192.0.2.2\n": {{HostPath: plugins, TaskPath: machine.ResolvConf, HostDNS: &hostapi.HostDNS{Searches: []string{"job"}}}},
		"nameserver 192.0.2.9\n":             {{HostPath: plugins, TaskPath: machine.ResolvConf}},
	} {
		req := r.imageTask(len(pids)+1, ref, "sleep")
		req.Mounts, req.NetworkNone = mounts, false
		st, err := r.client.Start(t.Context(), req)
		if err != nil || st.Exit != nil {
			t.Fatalf("got %+v, %v", st, err)
		}
		pids[want] = st.Pid
	}
	r.kill()
	setDNS("192.0.2.2")
	r.launch()
	for want, pid := range pids {
		r.await(want, func() bool {
			got, _ := os.ReadFile(fmt.Sprintf("/proc/%d/root/etc/resolv.conf", pid))
			return string(got) == want
		})
	}
}
