package billing

import (
	"errors"
	"fmt"
	"slices"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/receipt/pinned"
	"github.com/joulecloud/joule/settlement/textfile"
)

// trustedPolicy is a policy, and where it comes from.
type trustedPolicy struct {
	*receipt.Policy
	path           string
	login, cluster string // "": it is from --policy
	inherited      bool   // it had ended before the login pinned it
}

// loadPolicies reads --policy, or else the policies of the context that --context names, or of all.
func loadPolicies(in *frame.Invocation) ([]trustedPolicy, error) {
	policies := []trustedPolicy{{path: in.CLI.String("policy")}}
	if !in.CLI.IsSet("policy") {
		logins, err := in.Contexts().List()
		if err != nil {
			return nil, err
		}
		policies = nil
		for _, login := range logins {
			if name := in.CLI.String("context"); name != "" && name != login.Name {
				continue
			}
			for _, path := range pinned.PolicyFiles(login.ReceiptsDir()) {
				policies = append(policies, trustedPolicy{path: path, login: login.Name, cluster: login.Addr})
			}
			for _, path := range pinned.InheritedFiles(login.ReceiptsDir()) {
				policies = append(policies, trustedPolicy{path: path, login: login.Name, cluster: login.Addr, inherited: true})
			}
		}
	}
	if len(policies) == 0 {
		return nil, frame.Invalidf("`joule receipt --policy` prints one; don't take it from whoever gave you the receipt", "--policy: missing, and no login has pinned a cluster's keys")
	}
	for i := range policies {
		text, err := textfile.Read(policies[i].path)
		if err != nil {
			return nil, frame.Invalid(fmt.Errorf("--policy: %w", err))
		}
		policies[i].Policy, err = receipt.ParsePolicy(text)
		if err != nil {
			return nil, frame.Invalid(fmt.Errorf("%s: %w", policies[i].path, err))
		}
	}
	return policies, nil
}

// verifyByAny verifies by the first pinned policy whose servers have signed the receipt. A later policy that
// requires fewer witnesses is not tried then. If there is none, any inherited policy of the receipt's time will do.
func verifyByAny(text []byte, policies []trustedPolicy) (*receipt.Verified, *trustedPolicy, error) {
	signed, err := receipt.CheckpointOf(text)
	if err != nil {
		return nil, nil, err
	}
	checkpoint, err := receipt.ReadCheckpoint(signed)
	if err != nil {
		return nil, nil, err
	}
	var pins, candidates []*trustedPolicy // those that know the log; those that are tried
	for i := range policies {
		policy := &policies[i]
		if policy.inherited || !policy.Knows(checkpoint.Origin) {
			continue
		}
		if policy.hasSigned(signed) {
			verified, err := receipt.Verify(text, policy.Policy)
			return verified, policy, err
		}
		pins = append(pins, policy)
	}
	for i := range policies {
		policy := &policies[i]
		// One cluster can't vouch for a log that was pinned from another.
		sameCluster := slices.ContainsFunc(pins, func(pin *trustedPolicy) bool { return pin.cluster == policy.cluster })
		if policy.inherited && (len(pins) == 0 || sameCluster) && policy.hasSigned(signed) {
			candidates = append(candidates, policy)
		}
	}
	if len(candidates) == 0 { // the closest policy says what is missing
		candidates = append(pins, &policies[0])[:1]
	}
	for _, policy := range candidates {
		var verified *receipt.Verified
		verified, err = receipt.Verify(text, policy.Policy)
		if !errors.Is(err, receipt.ErrUnsigned) {
			return verified, policy, err
		}
	}
	return nil, nil, err
}

func (p *trustedPolicy) hasSigned(checkpoint []byte) bool {
	_, err := p.OpenCheckpoint(checkpoint)
	return !errors.Is(err, receipt.ErrUnsigned)
}
