package container

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/internal/lanaddr"
)

// private lists the networks of lanaddr.NotPublic that a customer may intend to reach. Libraries
// contact the others by themselves, for cloud metadata or discovery.
var private = []string{"10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7"}

// Refusals detects a task's blocked attempts to reach private networks. The zero value is
// ready for use.
type Refusals struct {
	seen     string // the kernel's counters at the last check
	notified bool
}

// Check returns a notice for the customer the first time it finds that the namespace's
// fence has blocked a private network, and "" otherwise. pid is a process in that
// namespace.
func (r *Refusals) Check(ctx context.Context, pid int, namespace string) (notice string, err error) {
	if namespace == "" || r.notified {
		return "", nil
	}
	sent := unreachables(pid)
	if strings.Trim(sent, "0 ") == "" || sent == r.seen {
		return "", nil
	}
	to, err := refusedNetwork(ctx, namespace)
	if err != nil {
		return "", err
	}
	r.seen = sent
	if to == "" {
		return "", nil
	}
	r.notified = true
	return closedNotice(to), nil
}

func closedNotice(network string) string {
	return fmt.Sprintf("The task tried to reach an address in %s. Private networks are closed on this host, but for the published ports of your own groups that run on it with mode = \"bridge\" in their network. "+
		"Tasks in one group always reach each other, at 127.0.0.1; to have another machine's network opened, ask the host's supplier, who writes allow_networks = [%[1]q], or less, in isolation of hostd.hcl", network)
}

// unreachables returns the kernel's counters of ICMP "destination unreachable" messages
// sent in a process's network. Each packet that the fence rejects counts there.
func unreachables(pid int) string {
	var out []string
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/net/snmp", pid)) // gone with the process
	var names []string
	for line := range strings.Lines(string(b)) {
		f := strings.Fields(line)
		if len(f) == 0 || f[0] != "Icmp:" {
			continue
		}
		if i := slices.Index(names, "OutDestUnreachs"); i >= 0 && i < len(f) {
			out = append(out, f[i])
		}
		names = f
	}
	b, _ = os.ReadFile(fmt.Sprintf("/proc/%d/net/snmp6", pid)) // a kernel without IPv6 has none
	for line := range strings.Lines(string(b)) {
		if f := strings.Fields(line); len(f) == 2 && f[0] == "Icmp6OutDestUnreachs" {
			out = append(out, f[1])
		}
	}
	return strings.Join(out, " ")
}

// refusedNetwork returns a network to which the namespace's fence has rejected packets, or
// "" if there is none that a customer would want opened.
func refusedNetwork(ctx context.Context, namespace string) (network string, err error) {
	err = oci.InNetwork(namespace, func() error {
		for _, program := range []string{"iptables-save", "ip6tables-save"} {
			out, err := exec.CommandContext(ctx, program, "-c", "-t", "filter").Output()
			if err != nil {
				return fmt.Errorf("%s: %w", program, err)
			}
			for line := range bytes.Lines(out) {
				if p := refusedBy(string(line)); p != "" {
					network = p
					return nil
				}
			}
		}
		return nil
	})
	return network, err
}

// refusedBy returns the network of a REJECT rule that has matched packets, if a customer
// may intend to reach it. The rule is in iptables-save's format: "[3:180] -A OUTPUT -d
// 10.0.0.0/8 -j REJECT …".
func refusedBy(rule string) string {
	f := strings.Fields(rule)
	if len(f) < 7 || strings.HasPrefix(f[0], "[0:") || f[2] != "OUTPUT" || f[3] != "-d" || f[6] != "REJECT" {
		return ""
	}
	p, err := netip.ParsePrefix(f[4])
	if err != nil || slices.Contains(lanaddr.NotPublic, p.String()) && !slices.Contains(private, p.String()) {
		return ""
	}
	return p.String()
}
