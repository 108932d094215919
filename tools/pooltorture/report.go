package pooltorture

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// String is the report for a person.
func (r *Report) String() string {
	out := &strings.Builder{}
	fmt.Fprintf(out, "\nseed %d, %.0f s\n", r.Seed, r.Seconds)
	table := func(title string, counts map[string]int) {
		fmt.Fprintf(out, "%s:", title)
		for i, name := range slices.Sorted(maps.Keys(counts)) {
			if i > 0 {
				fmt.Fprint(out, ",")
			}
			fmt.Fprintf(out, " %s %d", name, counts[name])
		}
		fmt.Fprintln(out)
	}
	table("faults", r.Faults)
	table("moves of slots", r.Moves)
	fmt.Fprintf(out, "Nomad clients that hung until somebody stepped in: %d\n", r.Stuck)
	for _, p := range pools {
		g := r.Gaps[p.Name]
		fmt.Fprintf(out, "%-7s fewer than %d ran %d times: p50 %.0f ms, p99 %.0f ms, max %.0f ms; more than that for %.0f ms in all\n",
			p.Name+":", p.Active, g.N, g.P50, g.P99, g.Max, r.Surplus[p.Name])
	}
	if r.Commits > 0 {
		fmt.Fprintf(out, "PostgreSQL acknowledged %d commits under %d primaries\n", r.Commits, r.Primaries)
	}
	fmt.Fprintf(out, "promises not kept: %d\n", len(r.Findings))
	for _, f := range r.Findings {
		fmt.Fprintf(out, "  %s\n", f)
	}
	return out.String()
}
