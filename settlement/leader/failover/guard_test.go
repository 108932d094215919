package failover

import (
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

func TestT3_OneSuppliersFailureIsNotTheServers(t *testing.T) {
	for name, c := range map[string]struct {
		hosts, silent []int // by supplier
		tooMany       bool
	}{
		"the largest supplier":       {[]int{900, 50, 50}, []int{900, 0, 0}, false},
		"with a stray host":          {[]int{900, 50, 50}, []int{900, 1, 0}, false},
		"some of everybody's":        {[]int{900, 50, 50}, []int{360, 20, 20}, true},
		"a few hosts":                {[]int{900, 2, 2}, []int{3, 1, 1}, false},
		"many of the only supplier":  {[]int{10}, []int{4}, true},
		"one each, of a few of them": {[]int{1, 1, 1, 1}, []int{1, 1, 0, 0}, true},
	} {
		s, now := silences{ofSupplier: map[ledger.SupplierID]int{}, verdicts: map[time.Time]bool{}}, time.Now()
		for i, n := range c.hosts {
			s.hosts, s.ofSupplier[ledger.SupplierID(i+1)] = s.hosts+n, n
			for range c.silent[i] {
				s.silent = append(s.silent, silentHost{now, ledger.SupplierID(i + 1)})
			}
		}
		if got := s.tooMany(now, Default().Guard.MassPPM); got != c.tooMany {
			t.Errorf("%s: too many: %t", name, got)
		}
	}
}
