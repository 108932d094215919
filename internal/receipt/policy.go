package receipt

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"
)

// PolicyMax is the size of the largest policy, and of the largest signed checkpoint, in bytes.
const PolicyMax = 64 << 10

// KeysHeader begins the note in which the servers list each other's keys, as `log` lines.
const KeysHeader = "joule keys v1\n"

// treeMax keeps package tlog's arithmetic from overflowing.
const treeMax = 1 << 60

// ErrUnsigned says that a checkpoint lacks signatures which the policy requires.
var ErrUnsigned = errors.New("too few signatures")

// Policy says whose signatures a checkpoint needs: those of more than half of its log's servers,
// and of a quorum of witnesses.
type Policy struct {
	servers   []note.Verifier // each is named after its log
	witnesses torchwood.Policy
	until     string // "": the policy is in force
}

var timePattern = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z$`)

// ParsePolicy reads a policy in torchwood's format, in which each `log` line has a server's key.
func ParsePolicy(text []byte) (*Policy, error) {
	if len(text) > PolicyMax {
		return nil, fmt.Errorf("policy: has %d bytes, at most %d", len(text), PolicyMax)
	}
	p := &Policy{}
	var keys, members []string
	lines := strings.Split(string(text), "\n")
	for i, line := range lines {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		switch {
		case len(fields) == 0:
			lines[i] = ""
		case fields[0] == "log" && len(fields) > 1:
			server, err := note.NewVerifier(fields[1])
			if err != nil {
				return nil, fmt.Errorf("policy: line %d: %.80q is no verifier key", i+1, fields[1])
			}
			p.servers = append(p.servers, server)
			keys = append(keys, fields[1])
			lines[i] = "" // torchwood would require every server
		case fields[0] == "until":
			if len(fields) != 2 || !timePattern.MatchString(fields[1]) || p.until != "" {
				return nil, fmt.Errorf("policy: line %d: want one `until` with a time such as 2026-11-30T12:00:00.000Z, got %.60q", i+1, line)
			}
			p.until = fields[1]
			lines[i] = ""
		case fields[0] == "witness" && len(fields) > 2:
			keys = append(keys, fields[2])
		case fields[0] == "group" && len(fields) > 3:
			members = append(members, fields[3:]...)
		}
	}
	var err error
	p.witnesses, err = torchwood.ParsePolicy([]byte(strings.Join(lines, "\n")))
	switch {
	case err != nil:
		return nil, fmt.Errorf("policy: %.200s", err.Error())
	case len(p.servers) == 0:
		return nil, errors.New("policy: has no `log` line with a server's key")
	case hasRepeats(keys), hasRepeats(members):
		return nil, errors.New("policy: a key or a group's member is listed twice")
	}
	return p, nil
}

func hasRepeats(list []string) bool {
	slices.Sort(list)
	return len(slices.Compact(list)) < len(list)
}

// Checkpoint is a size and root of a log, with the number of signatures that a policy knows.
type Checkpoint struct {
	torchwood.Checkpoint
	Servers, ServersKnown, Witnesses int

	cosignatures []note.Signature
}

// ReadCheckpoint returns what a signed checkpoint says, without verifying it.
func ReadCheckpoint(signed []byte) (torchwood.Checkpoint, error) {
	text, _ := cutParagraph(signed)
	c, err := torchwood.ParseCheckpoint(string(text))
	if err != nil || c.N > treeMax || len(signed) > PolicyMax || !isPlain(string(text)) {
		return c, malformed("%.60q is no checkpoint", text)
	}
	return c, nil
}

// Knows reports whether the policy has keys of a log.
func (p *Policy) Knows(origin string) bool { return len(p.serversOf(origin)) > 0 }

// KnowsOnly reports whether all of the policy's servers are of one log.
func (p *Policy) KnowsOnly(origin string) bool { return len(p.serversOf(origin)) == len(p.servers) }

// Until returns when the policy was replaced; "" if it doesn't say.
func (p *Policy) Until() string { return p.until }

// checkTime keeps the keys of a former policy from vouching for anything after its end.
func (p *Policy) checkTime(d *Document, seal []byte) error {
	if p.until == "" {
		return nil
	}
	if latest := max(SealTime(seal), d.Value("day"), d.Value("opened"), d.Value("closed")); latest > p.until {
		return fmt.Errorf("%w: %s is of %s, but the keys that signed it were replaced at %s", ErrUnsigned, d.Name, latest, p.until)
	}
	return nil
}

func (p *Policy) serversOf(origin string) []note.Verifier {
	return slices.DeleteFunc(slices.Clone(p.servers), func(v note.Verifier) bool { return v.Name() != origin })
}

// OpenCheckpoint verifies that a majority of the log's servers has signed a checkpoint. It counts
// witnesses, but doesn't require them.
func (p *Policy) OpenCheckpoint(signed []byte) (*Checkpoint, error) {
	parsed, err := ReadCheckpoint(signed)
	if err != nil {
		return nil, err
	}
	c := &Checkpoint{Checkpoint: parsed, ServersKnown: len(p.serversOf(parsed.Origin))}
	c.Servers, err = p.signedByMajority(parsed.Origin, signed)
	if err != nil {
		return nil, err
	}
	c.cosignatures, err = signatures(signed, p.witnesses)
	c.Witnesses = len(c.cosignatures)
	return c, err
}

// OpenKeys returns the `log` lines of a list of keys, if a majority of the log's servers has signed it.
func (p *Policy) OpenKeys(origin string, signed []byte) ([]byte, error) {
	if _, err := p.signedByMajority(origin, signed); err != nil {
		return nil, err
	}
	text, _ := cutParagraph(signed)
	lines, ok := bytes.CutPrefix(text, []byte(KeysHeader))
	if !ok {
		return nil, malformed("%.40q is no list of keys", text)
	}
	for line := range strings.Lines(string(lines)) {
		if fields := strings.Fields(line); len(fields) != 2 || fields[0] != "log" || !strings.HasPrefix(fields[1], origin+"+") {
			return nil, malformed("%.60q is no key of log %s", line, origin)
		}
	}
	return lines, nil
}

func (p *Policy) signedByMajority(origin string, signed []byte) (int, error) {
	servers := p.serversOf(origin)
	if len(servers) == 0 {
		return 0, fmt.Errorf("%w: the policy has no key of log %s, so it is another cluster's, or from before a restore", ErrUnsigned, origin)
	}
	valid, err := signatures(signed, note.VerifierList(servers...))
	if err != nil {
		return 0, err
	}
	if 2*len(valid) <= len(servers) {
		return 0, fmt.Errorf("%w: %d of the policy's %d servers signed the checkpoint, and it takes more than half", ErrUnsigned, len(valid), len(servers))
	}
	return len(valid), nil
}

// signatures returns a note's signatures by known keys. It fails if one of them is wrong.
func signatures(signed []byte, known note.Verifiers) ([]note.Signature, error) {
	opened, err := note.Open(signed, known)
	if _, none := errors.AsType[*note.UnverifiedNoteError](err); none {
		return nil, nil
	}
	if wrong, ok := errors.AsType[*note.InvalidSignatureError](err); ok {
		return nil, fmt.Errorf("the signature of key %s+%08x is wrong: the checkpoint was changed, or the file is cut short", wrong.Name, wrong.Hash)
	}
	if after := textAfterSignatures(signed); err != nil && after != "" {
		return nil, malformed("it has %.40q after its signatures, such as a mail's footer: remove that, or ask for the receipt as an attachment", after)
	}
	if err != nil {
		return nil, malformed("its signatures are damaged or cut short")
	}
	return opened.Sigs, nil
}

func (p *Policy) checkWitnesses(c *Checkpoint) error {
	if p.witnesses.Check(c.Origin, c.cosignatures) != nil {
		return fmt.Errorf("%w: %d of the policy's witnesses cosigned the checkpoint, which is no quorum: a witness was unreachable, or has seen another history", ErrUnsigned, c.Witnesses)
	}
	return nil
}

// WithoutWitnesses returns a policy that requires only the servers' signatures.
func (p *Policy) WithoutWitnesses() *Policy {
	return &Policy{servers: p.servers, witnesses: torchwood.ThresholdPolicy(0), until: p.until}
}
