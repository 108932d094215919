package hostapi

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
)

// admits evaluates CacheConstraint as Nomad does, for a host's cache; 0: an older host, which publishes none.
func admits(needMiB, cacheMiB int64) bool {
	c, ok := CacheConstraint(needMiB << 20)
	switch {
	case !ok:
		return true
	case c[1] == ">=":
		least, _ := strconv.ParseInt(c[2], 10, 64)
		return cacheMiB >= least
	}
	return cacheMiB == 0 || !slices.ContainsFunc(CacheSteps(cacheMiB), func(step int64) bool { return c[0] == fmt.Sprint("cache_below.", step) })
}

func TestCacheConstraint(t *testing.T) {
	for _, tt := range []struct {
		need, cache int64
		want        bool
	}{
		{60, 100, true}, {120, 100, false}, {120, 0, true}, {3000, 2048, false}, {3000, 4096, true},
		{15 << 10, 20 << 10, true}, {30 << 10, 20 << 10, false}, {30 << 10, 0, false}, {30 << 10, 31 << 10, true},
	} {
		if got := admits(tt.need, tt.cache); got != tt.want {
			t.Errorf("%d MiB in a cache of %d: got %t", tt.need, tt.cache, got)
		}
	}
}
