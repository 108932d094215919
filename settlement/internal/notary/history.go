package notary

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/internal/receipt"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/seal"
)

// This file keeps the history of policies, by which a new client verifies older receipts.

// policyRecord is a joulev1.PolicyRecord in a file.
type policyRecord struct {
	Log    string `json:"log"`
	Policy string `json:"policy"`
	Until  string `json:"until,omitempty"` // "": it is in force
}

// history has each policy once.
type history []policyRecord

type historyFile struct {
	Policies history `json:"policies"`
}

func (h history) has(r policyRecord) bool {
	return slices.ContainsFunc(h, func(other policyRecord) bool { return other.Log == r.Log && other.Policy == r.Policy })
}

func (h history) knows(log string) bool {
	return slices.ContainsFunc(h, func(r policyRecord) bool { return r.Log == log })
}

func (h history) messages() (out []*joulev1.PolicyRecord) {
	for _, r := range h {
		out = append(out, &joulev1.PolicyRecord{Log: r.Log, Policy: r.Policy, Until: r.Until})
	}
	return out
}

func historyOf(messages []*joulev1.PolicyRecord) (h history) {
	for _, m := range messages {
		h = append(h, policyRecord{Log: m.GetLog(), Policy: m.GetPolicy(), Until: m.GetUntil()})
	}
	return h
}

// loadHistory returns nothing for a missing file, or one with other content.
func loadHistory(path string) (history, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	var file historyFile
	if err == nil {
		err = json.Unmarshal(text, &file)
	}
	if err != nil {
		return nil, fmt.Errorf("read the former policies in %s: %w", path, err)
	}
	return file.Policies, nil
}

// offeredHistory returns this server's history, and what a restore has put beside it. Whoever asks takes only
// the policies of logs that its own log continues, so the files of a restore that has failed do no harm.
func (n *Notary) offeredHistory() (history, error) {
	n.mu.Lock()
	offered := slices.Clone(n.history)
	n.mu.Unlock()
	entries, err := os.ReadDir(n.cfg.Dir)
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), restoredPrefix) || !strings.HasSuffix(e.Name(), ".json") {
			continue
		}
		restored, loadErr := loadHistory(filepath.Join(n.cfg.Dir, e.Name()))
		err = errors.Join(err, loadErr)
		for _, r := range restored {
			if !offered.has(r) {
				offered = append(offered, r)
			}
		}
	}
	return offered, err
}

// lineage returns the names of the log, and of those that it continues.
func (n *Notary) lineage() (logs []string, _ error) {
	err := n.view(func(t table, s *seal.Sealer) error {
		logs = append(logs, s.Log().Origin)
		for _, at := range t.restores() {
			d, err := receipt.ParseDocument(t.document(at))
			if err != nil {
				return err
			}
			logs = append(logs, d.Value("previous"))
		}
		return nil
	})
	return logs, err
}

// adopt adds the policies of some logs that the voters offer. For a log that h knows, more than half of all voters
// must offer a policy, so that a minority can't add keys of its own. A server that has just joined, or whose cluster
// was just restored, can only go by those who know the log.
func (h history) adopt(logs []string, offers []history) history {
	out := slices.Clone(h)
	for _, r := range slices.Concat(offers...) {
		if out.has(r) || !slices.Contains(logs, r.Log) {
			continue
		}
		votes, voters := 0, 0
		for _, offer := range offers {
			if offer.has(r) {
				votes++
			}
			if h.knows(r.Log) || offer.knows(r.Log) {
				voters++
			}
		}
		if 2*votes > voters {
			r.Until = earliestEnd(r, offers)
			out = append(out, r)
		}
	}
	return out
}

// earliestEnd keeps a single server from prolonging a policy. A server that was down notices its end late.
func earliestEnd(r policyRecord, offers []history) (until string) {
	for _, other := range slices.Concat(offers...) {
		if other.Log == r.Log && other.Policy == r.Policy && other.Until != "" {
			until = min(cmp.Or(until, other.Until), other.Until)
		}
	}
	return until
}

// enact puts a policy in force, and ends all others.
func (h history) enact(current policyRecord, now string) (out history) {
	for _, r := range h {
		if r.Log == current.Log && r.Policy == current.Policy {
			continue
		}
		if r.Until == "" {
			r.Until = now
		}
		out = append(out, r)
	}
	return append(out, current)
}

// recordPolicy updates the history after a round in which a majority has signed.
func (p *publisher) recordPolicy(origin string, size int64, servers []serverKey, answers []*joulev1.SignCheckpointResponse) error {
	logs, err := p.lineage()
	if err != nil {
		return err
	}
	offers := make([]history, len(answers))
	for i, a := range answers {
		offers[i] = historyOf(a.GetPolicies())
	}
	updated := p.history.adopt(logs, offers)
	// An empty log has no receipts. While keys are unknown, a majority of the known ones may be a minority of the voters.
	if size > 0 && len(servers)/2 == len(answers)/2 {
		now := time.UnixMilli(int64(p.cfg.Node.Now())).UTC().Format(receipt.TimeLayout)
		updated = updated.enact(policyRecord{Log: origin, Policy: p.policy(origin, servers)}, now)
	}
	p.update(func() { p.history = updated })
	if !slices.Equal(updated, p.savedHistory) {
		text, err := json.MarshalIndent(historyFile{updated}, "", "  ")
		if err == nil {
			err = atomicfile.Write(filepath.Join(p.cfg.Dir, historyName), text, 0o600)
		}
		if err != nil {
			return err
		}
		p.savedHistory = updated
	}
	return nil
}

// formerPolicies returns the policies that have ended. The caller holds mu.
func (n *Notary) formerPolicies() []*joulev1.PolicyRecord {
	return slices.DeleteFunc(slices.Clone(n.history), func(r policyRecord) bool { return r.Until == "" }).messages()
}
