package container

import (
	"context"
	"os/exec"
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
)

func TestRefusedBy(t *testing.T) {
	for rule, want := range map[string]string{
		"[3:180] -A OUTPUT -d 10.0.0.0/8 -j REJECT --reject-with icmp-admin-prohibited":    "10.0.0.0/8",
		"[1:60] -A OUTPUT -d 192.0.2.0/24 -j REJECT --reject-with icmp-admin-prohibited":   "192.0.2.0/24",
		"[0:0] -A OUTPUT -d 10.0.0.0/8 -j REJECT --reject-with icmp-admin-prohibited":      "",
		"[9:60] -A OUTPUT -d 10.0.0.0/8 -j ACCEPT --comment none of these":                 "",
		"[2:60] -A OUTPUT -d 169.254.0.0/16 -j REJECT --reject-with icmp-admin-prohibited": "", // a library that looks for a cloud
		"[2:60] -A OUTPUT -d 224.0.0.0/4 -j REJECT --reject-with icmp-admin-prohibited":    "",
		"[2:60] -A OUTPUT -d fc00::/7 -j REJECT --reject-with icmp6-adm-prohibited":        "fc00::/7",
		"[2:60] -A OUTPUT -o lo -j ACCEPT":                                                 "", "*filter": "", "COMMIT": "", ":OUTPUT ACCEPT [3:180]": "",
	} {
		if got := refusedBy(rule + "\n"); got != want {
			t.Errorf("%s: got %q, want %q", rule, got, want)
		}
	}
}

// Who is refused is seen in the kernel's own counters, and where to.
func TestRealRefusals(t *testing.T) {
	n := nettest.New(t, "web")
	r := New(Config{})
	req := &hostapi.StartRequest{NetworkPath: n.Path["web"], Image: "x"}
	if err := r.fenceGroup(context.Background(), "web", req, &oci.Task{NetworkPath: req.NetworkPath}, oci.Found{UserNamespace: true}); err != nil {
		t.Fatal(err)
	}
	var inside *exec.Cmd
	if err := oci.InNetwork(req.NetworkPath, func() error {
		inside = exec.Command("sleep", "60")
		return inside.Start()
	}); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = inside.Process.Kill(); _ = inside.Wait() }()
	before := unreachables(inside.Process.Pid)
	if to, err := refusedNetwork(t.Context(), req.NetworkPath); to != "" || err != nil || strings.Trim(before, "0 ") != "" {
		t.Errorf("before: got %q, %v, %q", to, err, before)
	}
	n.ExpectServer("web", "10.77.0.1:80", "")
	if after := unreachables(inside.Process.Pid); after == before {
		t.Errorf("the kernel has counted no refusal: %q", after)
	}
	if to, err := refusedNetwork(t.Context(), req.NetworkPath); to != "10.0.0.0/8" || err != nil {
		t.Errorf("after: got %q, %v", to, err)
	}
	if text := closedNotice("10.0.0.0/8"); !strings.Contains(text, `allow_networks = ["10.0.0.0/8"]`) {
		t.Error(text)
	}
}
