package billing

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/receipt"
)

// Inherited keys vouch only for their own time and cluster, and never get around a pinned witness.
func TestInheritedPoliciesDontWeakenPins(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile("../../../internal/receipt/testdata/v1/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	parse := func(text, cluster string) trustedPolicy {
		policy, err := receipt.ParsePolicy([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return trustedPolicy{Policy: policy, cluster: cluster, inherited: policy.Until() != ""}
	}
	const ended, lasting = "until 2020-01-01T00:00:00.000Z\n", "until 2099-01-01T00:00:00.000Z\n"
	full, lease := read("cluster.policy"), read("lease.receipt")
	servers, _, _ := strings.Cut(full, "witness w1")
	firstServer := strings.SplitAfter(full, "\n")[1] + "quorum none\n"
	unwitnessed, _, _ := strings.Cut(lease, "— witness")
	byFirstServer := lease[:strings.Index(lease, "— ")] + strings.SplitAfter(lease[strings.Index(lease, "— "):], "\n")[0]
	for name, c := range map[string]struct{ text, inherited, cluster, want string }{
		"of its time":        {byFirstServer, lasting + firstServer, "a", "<nil>"},
		"after its end":      {byFirstServer, ended + firstServer, "a", "the keys that signed it were replaced"},
		"of another cluster": {byFirstServer, lasting + firstServer, "b", "1 of the policy's 3 servers"},
		"without a witness":  {unwitnessed, lasting + servers + "quorum none\n", "a", "which is no quorum"},
	} {
		_, _, err := verifyByAny([]byte(c.text), []trustedPolicy{parse(c.inherited, c.cluster), parse(full, "a")})
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %s", name, err, c.want)
		}
	}
}
