// Package pinned keeps what a client knows of a cluster's log of receipts, and checks every answer
// against it. Its directory has:
//
//	cluster.policy     the servers' keys and the witnesses; its owner may edit it
//	former-*.policy    the policies that it replaced, for older receipts
//	inherited/         former policies that a login took on the server's word, each with its end
//	checkpoint         the largest one seen
//	conflict-*         checkpoints that contradict it, as evidence
package pinned

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/internal/receipt"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

const (
	policyFile     = "cluster.policy"
	checkpointFile = "checkpoint"
	inheritedDir   = "inherited"
)

var (
	// ErrTwoHistories says that the cluster has signed a checkpoint which contradicts an earlier one.
	ErrTwoHistories = errors.New("the cluster shows two histories")
	// ErrNewLog says that the cluster's log is not the pinned one.
	ErrNewLog = errors.New("the cluster has a new log of receipts")
)

// Log is one cluster's log as a client knows it. It is not safe for concurrent use.
type Log struct {
	dir        string
	policy     []byte // nil: nothing is pinned yet
	checkpoint []byte
	seen       torchwood.Checkpoint
}

// Open reads a directory, which need not exist. With "" the pins last only as long as the Log.
func Open(dir string) (*Log, error) {
	l := &Log{dir: dir}
	if dir == "" {
		return l, nil
	}
	var policyErr, checkpointErr error
	l.policy, policyErr = readIfExists(filepath.Join(dir, policyFile))
	l.checkpoint, checkpointErr = readIfExists(filepath.Join(dir, checkpointFile))
	if err := errors.Join(policyErr, checkpointErr); err != nil || l.checkpoint == nil {
		return l, err
	}
	var err error
	l.seen, err = receipt.ReadCheckpoint(l.checkpoint)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, checkpointFile), err)
	}
	return l, nil
}

func readIfExists(path string) ([]byte, error) {
	text, err := textfile.Read(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	return text, err
}

// KnownSize is for the next request's known_size.
func (l *Log) KnownSize() int64 { return l.seen.N }

// PolicyText returns the pinned policy; nil if there is none.
func (l *Log) PolicyText() []byte { return l.policy }

// PolicyFiles returns the paths of the policies in a directory, the current one first.
func PolicyFiles(dir string) []string {
	entries, _ := os.ReadDir(dir) // missing until something is pinned
	var paths []string
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".policy") {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}

// Advance checks that a majority of the pinned servers has signed an answer's checkpoint, and that it is
// consistent with the largest one seen. It pins the keys at the first answer, and follows a change of
// servers that such a majority has signed. It returns the policy for the answer's receipts.
func (l *Log) Advance(state *joulev1.LogState) (*receipt.Policy, error) {
	if l.policy == nil {
		return l.adopt(state, []byte(state.GetPolicy()))
	}
	policy, err := receipt.ParsePolicy(l.policy)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(l.dir, policyFile), err)
	}
	offered, err := receipt.ReadCheckpoint([]byte(state.GetCheckpoint()))
	if err != nil {
		return nil, err
	}
	if !policy.Knows(offered.Origin) {
		return nil, l.explainNewLog(state, offered.Origin)
	}
	text := l.policy
	if keys, err := policy.OpenKeys(offered.Origin, []byte(state.GetKeys())); err == nil {
		text = replaceKeys(text, keys)
	}
	return l.adopt(state, text)
}

// Repin replaces the servers' keys by those that the server suggests, on its word alone. The pinned witnesses
// stay. A log that keeps its name must still be consistent with what was seen.
func (l *Log) Repin(state *joulev1.LogState) (*receipt.Policy, error) {
	if l.policy == nil {
		return l.adopt(state, []byte(state.GetPolicy()))
	}
	return l.adopt(state, replaceKeys(l.policy, keysOf(state.GetPolicy())))
}

// keysOf returns a policy's `log` lines.
func keysOf(policy string) (keys []byte) {
	for line := range strings.Lines(policy) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == "log" {
			keys = fmt.Appendln(keys, strings.TrimSpace(line))
		}
	}
	return keys
}

// replaceKeys replaces a policy's `log` lines, and keeps the rest.
func replaceKeys(policy, keys []byte) []byte {
	var before, after, old []byte
	for line := range bytes.Lines(policy) {
		switch {
		case bytes.HasPrefix(bytes.TrimSpace(line), []byte("log ")):
			old = append(old, line...)
		case old == nil:
			before = append(before, line...)
		default:
			after = append(after, line...)
		}
	}
	return slices.Concat(before, keys, after)
}

// adopt saves a policy and the answer's checkpoint, if that passes.
func (l *Log) adopt(state *joulev1.LogState, policyText []byte) (*receipt.Policy, error) {
	policy, err := receipt.ParsePolicy(policyText)
	if err != nil {
		return nil, err
	}
	signed := []byte(state.GetCheckpoint())
	offered, err := policy.OpenCheckpoint(signed)
	if err != nil {
		return nil, err
	}
	sameLog := offered.Origin == l.seen.Origin
	if sameLog && !consistent(l.seen.Tree, offered.Tree, state.GetConsistency()) {
		return nil, l.keepConflict(offered, signed)
	}
	if !bytes.Equal(policyText, l.policy) {
		if err := errors.Join(l.writeByHash("former-%x.policy", l.policy), l.write(policyFile, policyText)); err != nil {
			return nil, err
		}
		l.policy = policyText
	}
	if sameLog && offered.N <= l.seen.N {
		return policy, nil
	}
	if !sameLog {
		err = l.writeByHash("former-%x.checkpoint", l.checkpoint)
	}
	l.seen, l.checkpoint = offered.Checkpoint, signed
	return policy, errors.Join(err, l.write(checkpointFile, signed))
}

// consistent reports whether the larger of two trees extends the smaller.
func consistent(a, b tlog.Tree, hashes [][]byte) bool {
	if a.N > b.N {
		a, b = b, a
	}
	var proof tlog.TreeProof
	for _, hash := range hashes {
		if len(hash) != tlog.HashSize {
			return false
		}
		proof = append(proof, tlog.Hash(hash))
	}
	return a.N == 0 || tlog.CheckTree(proof, b.N, b.Hash, a.N, a.Hash) == nil
}

func (l *Log) keepConflict(offered *receipt.Checkpoint, signed []byte) error {
	err := fmt.Errorf("%w: its log at size %d doesn't agree with the one of size %d that it signed before", ErrTwoHistories, offered.N, l.seen.N)
	if l.dir == "" {
		return err
	}
	return errors.Join(fmt.Errorf("%w; both checkpoints are in %s", err, l.dir), l.writeByHash("conflict-%x", signed))
}

// explainNewLog says what the new log says about the pinned one. Only the new keys vouch for that.
func (l *Log) explainNewLog(state *joulev1.LogState, origin string) error {
	policy, err := receipt.ParsePolicy([]byte(state.GetPolicy()))
	if err != nil {
		return err
	}
	for _, item := range state.GetRestores() {
		verified, err := receipt.Verify(receipt.Assemble(nil, []string{item}, state.GetCheckpoint()), policy.WithoutWitnesses())
		if err != nil || verified.Documents[0].Kind() != "restore" || verified.Documents[0].Value("previous") != l.seen.Origin {
			continue
		}
		restore := verified.Documents[0]
		lost := "it has every seal that was seen here"
		if offered := verified.Checkpoint.Tree; restore.SealIndex < l.seen.N || !consistent(l.seen.Tree, offered, state.GetConsistency()) {
			lost = fmt.Sprintf("it has only the first %d of the %d seals that were seen here, so keep your receipts", restore.SealIndex, l.seen.N)
		}
		return fmt.Errorf("%w: it was restored at %s to its state of %s, and %s continues %s; %s",
			ErrNewLog, restore.Value("restored"), restore.Value("kept-until"), origin, l.seen.Origin, lost)
	}
	return fmt.Errorf("%w: %s doesn't name the pinned log %s, so this is another cluster or another history", ErrNewLog, origin, l.seen.Origin)
}

// writeByHash keeps a text, if there is one, under a name with its hash.
func (l *Log) writeByHash(format string, text []byte) error {
	if text == nil {
		return nil
	}
	sum := sha256.Sum256(text)
	return l.write(fmt.Sprintf(format, sum[:4]), text)
}

func (l *Log) write(name string, text []byte) error {
	if l.dir == "" {
		return nil
	}
	path := filepath.Join(l.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, text, 0o600)
}
