package testseed

import "testing"

func TestGet(t *testing.T) {
	for _, c := range []struct {
		shared, own string
		want        uint64
	}{{"", "", 1}, {"7", "", 7}, {"7", "9", 9}, {"", "0", 0}} {
		t.Setenv(variable, c.shared)
		t.Setenv("OWN_SEED", c.own)
		if got := Get(t, "OWN_SEED"); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
