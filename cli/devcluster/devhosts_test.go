package devcluster

import (
	"io"
	"strings"
	"testing"
)

func TestDevTakesANumberOfHosts(t *testing.T) {
	for args, want := range map[string]int{"": 2, "--hosts 1": 1, "--hosts 16": 16, "--hosts 0": 0, "--hosts 17": 0} {
		suppliers := map[string]bool{}
		if o, err := parseDevOptions(strings.Fields(args), io.Discard); err == nil {
			for _, h := range devHosts(o.hosts) {
				suppliers[h.Supplier] = true
			}
		}
		if len(suppliers) != want {
			t.Errorf("%q: got the suppliers %v, want %d", args, suppliers, want)
		}
	}
}
