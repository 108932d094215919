package hostneeds

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestOutdatedRunc(t *testing.T) {
	for version, want := range map[string]string{
		"1.1.5+ds1": "1.1.5", "1.1.15+ds1": "1.1.15", "1.0.0~rc93+ds1": "1.0.0~rc", "1.3.3-0ubuntu1~24.04.2": "1.3.3", "0.9.9": "0.9.9", "1.3.99": "1.3.99",
		"1.4.4": "1.4.4", "1.5.0": "1.5.0", "v1.5.3": "v1.5.3", "1.6.0": "1.6.0", "1.6.1-rc.1": "1.6.1-rc", "1.1.5\x1b[2J, run this": "1.1.5",
		"1.4.5": "", "1.4.10": "", "1.5.4-1": "", "1.6.1": "", "1.6.1+dev": "", "1.7.0-rc.1": "", "1.10.0": "", "2.0.0": "",
		"": "", "unknown": "", "1.1": "", "99999999999999999999.1.1": "",
	} {
		if got := OutdatedRunc(version); got != want {
			t.Errorf("%q: got %q, want %q", version, got, want)
		}
	}
}

func TestThePackagedRuncIsTheNewestFix(t *testing.T) {
	module, err := os.ReadFile("../../tools/runc/go.mod")
	if err != nil {
		t.Fatal(err)
	}
	var fixes []string
	for _, fix := range runcFixes {
		fixes = append(fixes, fmt.Sprintf("%d.%d.%d", fix[0], fix[1], fix[2]))
	}
	if got := strings.Join(fixes, ", "); got != SupportedRunc {
		t.Errorf("runcFixes has %s, and SupportedRunc %s", got, SupportedRunc)
	}
	pinned := string(regexp.MustCompile(`opencontainers/runc v(\S+)`).FindSubmatch(module)[1])
	if newest := fixes[len(fixes)-1]; pinned != newest {
		t.Errorf("tools/runc has %s, and runcFixes ends with %s", pinned, newest)
	}
}
