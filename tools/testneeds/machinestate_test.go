package testneeds

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

// The script watches a sandbox here, whose /etc is an overlay, and whose other directories are empty to save time.
func TestMachineStateNamesEachKindOfChange(t *testing.T) {
	testkit.Slow(t)
	const prepare = `mkdir /run/upper /run/work
		mount -t overlay none -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work /etc
		mount -t tmpfs none /opt
		for dir in /usr/share /usr/local /usr/include; do mount -t tmpfs none $dir; done
		touch /etc/existing
		`
	changes := map[string]string{
		"true":                                   "",
		"ln -s /nowhere /etc/dangling":           "> /etc/dangling",
		"echo more >>/etc/existing":              "> /etc/existing",
		"mkdir /var/lib/left":                    "> /var/lib/left",
		"mount -t tmpfs left /mnt":               "> mount: left /mnt",
		"echo 1 >/proc/sys/net/ipv4/ip_forward":  "ip_forward:1",
		"cd /sys/fs/cgroup; cd pids; mkdir left": "/left", // v2 has no directory pids
	}
	if _, err := exec.LookPath("iptables"); err == nil {
		changes["iptables -N LEFT"] = "> iptables-save: :LEFT"
	}
	for change, want := range changes {
		t.Run(change, func(t *testing.T) {
			t.Parallel()
			script := prepare + "echo 0 >/proc/sys/net/ipv4/ip_forward; ../machine-state.sh sh -c '" + change + "'"
			out, err := sandboxed(t, t.TempDir(), script).CombinedOutput()
			if (err != nil) != (want != "") || !strings.Contains(string(out), want) {
				t.Errorf("got %v, want %q in:\n%s", err, want, out)
			}
		})
	}
}
