package notary

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/internal/receipt"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/seal"
	"github.com/joulecloud/joule/settlement/ledger"
)

const (
	peerTimeout = 2 * time.Second
	// A round is repeated after retryFirst if a signature is missing, and then ever less often.
	retryFirst = 250 * time.Millisecond
	roundEvery = 10 * time.Second // at the latest, to notice new servers
)

// signedCheckpoint is a checkpoint and its note.
type signedCheckpoint struct {
	torchwood.Checkpoint
	note []byte // nil: there is none yet
}

// publisher is the state of the goroutine that collects signatures.
type publisher struct {
	*Notary
	peerKeys     map[string]serverKey
	witnesses    []*witnessClient
	savedHistory history
}

func (n *Notary) publish(ctx context.Context) {
	p := &publisher{Notary: n, peerKeys: loadPeerKeys(n.cfg.Dir), savedHistory: n.history}
	for _, w := range n.cfg.Witnesses {
		p.witnesses = append(p.witnesses, &witnessClient{Witness: w})
	}
	retry := retryFirst
	for pause := retry; sleep(ctx, pause, n.grown); {
		n.mu.Lock()
		head := n.head
		n.mu.Unlock()
		if head.Origin == "" || p.round(ctx, head) {
			pause, retry = max(roundEvery, n.cfg.Poll), retryFirst
		} else {
			pause, retry = retry, min(2*retry, roundEvery)
		}
	}
}

// SignCheckpoint implements joulev1connect.SealServiceHandler. The asking server names only a size.
func (n *Notary) SignCheckpoint(ctx context.Context, r *joulev1.SignCheckpointRequest) (*joulev1.SignCheckpointResponse, error) {
	out := &joulev1.SignCheckpointResponse{Name: n.cfg.Name, PublicKey: n.ownKey().Key}
	policies, err := n.offeredHistory()
	n.report(ctx, troubleHistory, err)
	out.Policies = policies.messages()
	signal(n.wake, struct{}{})
	var head torchwood.Checkpoint
	var servers []serverKey
	reached := n.await(ctx, peerTimeout/2, func() bool {
		head, servers = n.head, n.servers
		return head.Origin != "" && head.N >= r.Size
	})
	if !reached || r.Size < 0 {
		return out, nil
	}
	if r.Size < head.N {
		head.N = r.Size
		err := n.view(func(t table, _ *seal.Sealer) (err error) {
			head.Hash, err = tlog.TreeHash(r.Size, t)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	checkpoint, checkpointErr := sign(n.key, head.Origin, head.String())
	keys, keysErr := sign(n.key, head.Origin, receipt.KeysHeader+keyLines(head.Origin, servers))
	out.Checkpoint, out.Keys = string(checkpoint), string(keys)
	return out, errors.Join(checkpointErr, keysErr)
}

func keyLines(origin string, servers []serverKey) string {
	var lines strings.Builder
	for _, s := range servers {
		fmt.Fprintf(&lines, "log %s # %s\n", s.verifierKey(origin), receipt.Escape(s.Name, ledger.NameBytesMax))
	}
	return lines.String()
}

// ask returns each voter's answer, or nil.
func (p *publisher) ask(ctx context.Context, voters []Voter, size int64) []*joulev1.SignCheckpointResponse {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	answers := make([]*joulev1.SignCheckpointResponse, len(voters))
	var wg sync.WaitGroup
	for i, v := range voters {
		call := p.SignCheckpoint
		if v.Client != nil {
			call = v.Client.SignCheckpoint
		}
		wg.Go(func() {
			// A server that is down, or of an older release, doesn't sign. The caller counts.
			answers[i], _ = call(ctx, &joulev1.SignCheckpointRequest{Size: size})
		})
	}
	wg.Wait()
	return answers
}

// learnKeys notes the voters' keys, and returns those that are known in the order of their names.
func (p *publisher) learnKeys(voters []Voter, answers []*joulev1.SignCheckpointResponse) (servers []serverKey, _ error) {
	current := map[string]serverKey{}
	for i, v := range voters {
		k := p.peerKeys[v.ID]
		if len(answers[i].GetPublicKey()) == ed25519.PublicKeySize {
			k = serverKey{Name: answers[i].Name, Key: answers[i].PublicKey}
		}
		if k.Key != nil && !slices.ContainsFunc(servers, func(other serverKey) bool { return other.Key.Equal(k.Key) }) {
			current[v.ID] = k
			servers = append(servers, k)
		}
	}
	slices.SortFunc(servers, func(a, b serverKey) int {
		return bytes.Compare(append([]byte(a.Name+" "), a.Key...), append([]byte(b.Name+" "), b.Key...))
	})
	if reflect.DeepEqual(current, p.peerKeys) {
		return servers, nil
	}
	p.peerKeys = current
	return servers, savePeerKeys(p.cfg.Dir, current)
}

// gather returns a note of the text with the servers' signatures on it, and how many these are.
func gather(origin, text string, servers []serverKey, notes []string) (signed []byte, count int) {
	signed = []byte(text + "\n")
	for _, s := range servers {
		verifier, err := s.verifier(origin)
		if err != nil {
			continue
		}
		for _, candidate := range notes {
			opened, err := note.Open([]byte(candidate), note.VerifierList(verifier))
			if err == nil && opened.Text == text {
				signed = appendSignature(signed, opened.Sigs[0])
				count++
				break
			}
		}
	}
	return signed, count
}

func appendSignature(signed []byte, s note.Signature) []byte {
	return fmt.Appendf(signed, "— %s %s\n", s.Name, s.Base64)
}

// round has a checkpoint signed, and reports whether every server and witness did.
func (p *publisher) round(ctx context.Context, head torchwood.Checkpoint) bool {
	voters := p.cfg.Voters()
	if len(voters) == 0 {
		return false // this server hasn't joined yet
	}
	answers := p.ask(ctx, voters, head.N)
	servers, err := p.learnKeys(voters, answers)
	var checkpoints, lists []string
	for _, a := range answers {
		checkpoints, lists = append(checkpoints, a.GetCheckpoint()), append(lists, a.GetKeys())
		theirs, readErr := receipt.ReadCheckpoint([]byte(a.GetCheckpoint()))
		if readErr == nil && theirs.Origin == head.Origin && theirs != head {
			err = errors.Join(err, fmt.Errorf("server %.64q has computed another root at size %d", a.Name, head.N))
		}
	}
	keys, endorsers := gather(head.Origin, receipt.KeysHeader+keyLines(head.Origin, servers), servers, lists)
	p.update(func() { p.servers, p.keys = servers, keys })

	signed, signers := gather(head.Origin, head.String(), servers, checkpoints)
	if 2*signers <= len(voters) {
		p.report(ctx, troubleServers, errors.Join(err, fmt.Errorf("only %d of %d servers have signed the log at size %d", signers, len(voters), head.N)))
		return false
	}
	err = errors.Join(err, p.recordPolicy(head.Origin, head.N, servers, answers))
	signed, cosigners := p.cosign(ctx, head, signed)
	changed := !bytes.Equal(signed, p.signed.note)
	p.update(func() {
		p.signed = signedCheckpoint{head, signed}
		if cosigners >= witnessQuorum(len(p.witnesses)) {
			p.witnessed = p.signed
		}
	})
	if changed {
		err = errors.Join(err, atomicfile.Write(filepath.Join(p.cfg.Dir, seal.CheckpointFile), signed, 0o600))
	}
	p.report(ctx, troubleServers, err)
	return signers == len(voters) && endorsers == len(voters) && cosigners == len(p.witnesses)
}

// witnessQuorum is how many witnesses the policy that the servers suggest requires.
func witnessQuorum(witnesses int) int { return min(witnesses, witnesses/2+1) }

// policy is what a client pins at its first contact.
func (n *Notary) policy(origin string, servers []serverKey) string {
	text := "# A checkpoint needs signatures by more than half of its log's keys, and by the quorum of witnesses.\n" + keyLines(origin, servers)
	if len(n.cfg.Witnesses) == 0 {
		return text + "quorum none\n"
	}
	group := fmt.Sprint("group witnesses ", witnessQuorum(len(n.cfg.Witnesses)))
	for i, w := range n.cfg.Witnesses {
		text += fmt.Sprintf("witness w%d %s\n", i+1, w.Key)
		if w.LogKey != nil {
			text += fmt.Sprintf("# w%d knows the log by the key %s\n", i+1, w.logKey().verifierKey(origin))
		}
		group += fmt.Sprint(" w", i+1)
	}
	return text + group + "\nquorum witnesses\n"
}
