package netwatch

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A rule is a rule of the host's firewall, as iptables-save prints it.
type rule struct {
	Table string `json:"table"`
	Chain string `json:"chain"`
	Spec  string `json:"spec"`
}

// target is what the rule jumps to.
func (r rule) target() string {
	_, jump, _ := strings.CutLast(r.Spec, "-j ")
	target, _, _ := strings.Cut(jump, " ")
	return target
}

// mentions says whether the rule matches addr, or forwards a port to it.
func (r rule) mentions(addr netip.Addr) bool {
	beforePort := strings.TrimSuffix(netip.AddrPortFrom(addr, 0).String(), "0")
	return strings.Contains(r.Spec, " "+netip.PrefixFrom(addr, addr.BitLen()).String()+" ") || strings.Contains(r.Spec, "--to-destination "+beforePort)
}

// groupChain matches the chains that CNI's bridge and portmap plugins make for one group.
var groupChain = regexp.MustCompile(`^CNI-(DN-|SN-)?[0-9a-f]+$`)

// adminChain says whether CNI leaves a chain to the machine's administrator.
func adminChain(name string) bool { return name == "NOMAD-ADMIN" || name == "CNI-ADMIN" }

func cniChain(name string) bool { return strings.HasPrefix(name, "CNI-") || adminChain(name) }

type chain struct{ table, name string }

// ruleset holds a firewall's CNI chains and the rules that jump to them.
type ruleset struct {
	rules  []rule
	has    map[rule]bool
	chains map[chain]int // how many rules each has
}

func parseRuleset(saved string) *ruleset {
	s := &ruleset{has: map[rule]bool{}, chains: map[chain]int{}}
	table := ""
	for line := range strings.Lines(saved) {
		first, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch {
		case strings.HasPrefix(first, "*"):
			table = first[1:]
		case strings.HasPrefix(first, ":"):
			s.chains[chain{table, first[1:]}] = 0
		case first == "-A":
			name, spec, _ := strings.Cut(rest, " ")
			if r := (rule{table, name, spec}); cniChain(name) || cniChain(r.target()) {
				s.rules, s.has[r] = append(s.rules, r), true
				s.chains[chain{table, name}]++
			}
		}
	}
	return s
}

// rulesFor returns the rules that the group at addr needs: its own, and those that all groups
// share. nil: it has none of its own.
func (s *ruleset) rulesFor(addr netip.Addr) (rules []rule) {
	own := map[string]bool{}
	for _, r := range s.rules {
		if r.mentions(addr) {
			own[r.Chain], own[r.target()] = true, true
		}
	}
	if len(own) == 0 {
		return nil
	}
	foreign := func(name string) bool { return !own[name] && groupChain.MatchString(name) }
	for _, r := range s.rules {
		forwardsOther := r.Chain == "CNI-FORWARD" && !cniChain(r.target()) && !r.mentions(addr)
		if !foreign(r.Chain) && !foreign(r.target()) && !forwardsOther {
			rules = append(rules, r)
		}
	}
	return rules
}

// missing returns those of rules that have to be put back. An administrator's chain is
// only filled when it is empty, since they may remove single rules on purpose.
func (s *ruleset) missing(rules []rule) []rule {
	return slices.DeleteFunc(slices.Clone(rules), func(r rule) bool {
		return s.has[r] || adminChain(r.Chain) && s.chains[chain{r.Table, r.Chain}] > 0
	})
}

// script returns input for iptables-restore --noflush that adds rules where CNI would put
// them. It creates chains with -N, which fails if CNI has just created them; a declaration
// would empty them.
func (s *ruleset) script(rules []rule) string {
	var b strings.Builder
	for _, table := range []string{"filter", "nat"} {
		written := map[string]bool{}
		once := func(line string) {
			if !written[line] {
				written[line] = true
				b.WriteString(line + "\n")
			}
		}
		once("*" + table)
		for _, r := range rules {
			if r.Table != table {
				continue
			}
			target, verb := r.target(), "-A "
			for _, name := range []string{r.Chain, target} {
				if _, there := s.chains[chain{table, name}]; !there && cniChain(name) {
					once("-N " + name)
				}
			}
			if target == "CNI-FORWARD" || target == "CNI-HOSTPORT-MASQ" || adminChain(target) {
				verb = "-I "
			}
			once(verb + r.Chain + " " + r.Spec)
		}
		once("COMMIT")
	}
	return b.String()
}

// iptablesWait bounds a run of iptables, which waits for others' changes.
const iptablesWait = 10 * time.Second

// run runs one of iptables' programs in the calling thread's network namespace.
func run(ctx context.Context, stdin, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, iptablesWait)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, strings.Join(strings.Fields(stderr.String()), " "))
	}
	return string(out), nil
}
