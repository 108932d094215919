package pinned

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/joulecloud/joule/internal/receipt"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

// inheritedMax bounds the files that a server can make a client write.
const inheritedMax = 1000

// InheritedFiles returns the paths of the former policies that logins have taken on the server's word.
func InheritedFiles(dir string) []string { return PolicyFiles(filepath.Join(dir, inheritedDir)) }

// Unpinned returns the former policies of an answer that are of logs of which nothing is pinned. A server can't add
// keys to any other log. Call it before Advance or Repin, and pass the result to Inherit if they succeed.
func (l *Log) Unpinned(state *joulev1.LogState) (policies [][]byte, _ error) {
	if l.dir == "" {
		return nil, nil
	}
	var pins []*receipt.Policy
	for _, path := range slices.Concat(PolicyFiles(l.dir), InheritedFiles(l.dir)) {
		text, err := textfile.Read(path)
		if err != nil {
			return nil, err
		}
		pin, err := receipt.ParsePolicy(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		pins = append(pins, pin)
	}
	now := time.Now().UTC().Format(receipt.TimeLayout) // no former policy ends later
	for _, former := range state.GetFormerPolicies() {
		if slices.ContainsFunc(pins, func(pin *receipt.Policy) bool { return pin.Knows(former.GetLog()) }) {
			continue
		}
		text := []byte(former.GetPolicy())
		if l.policy != nil { // as in Repin, the pinned witnesses stay
			text = replaceKeys(l.policy, keysOf(former.GetPolicy()))
		}
		text = fmt.Appendf(nil, "until %s\n%s", min(former.GetUntil(), now), text)
		policy, err := receipt.ParsePolicy(text)
		if err != nil {
			return nil, fmt.Errorf("the server's former %w", err)
		}
		if !policy.KnowsOnly(former.GetLog()) {
			return nil, fmt.Errorf("the server's former policy of log %.40q has keys of another log", former.GetLog())
		}
		policies = append(policies, text)
	}
	return policies[max(0, len(policies)-inheritedMax):], nil
}

// Inherit pins the policies that Unpinned has returned.
func (l *Log) Inherit(policies [][]byte) error {
	for _, text := range policies {
		if err := l.writeByHash(filepath.Join(inheritedDir, "%x.policy"), text); err != nil {
			return err
		}
	}
	return nil
}
