package nomadadmin

import (
	"bytes"
	"context"
	"crypto/cipher"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/joulecloud/joule/settlement/internal/backupkey"
	"github.com/joulecloud/joule/settlement/nomad"
)

// header has what Nomad's snapshot is useless without. Saved state is this as one line of JSON, followed
// by the snapshot, and encrypted as a whole.
type header struct {
	Token    string    `json:"token"`     // a management token in the snapshot
	RootKeys []rootKey `json:"root_keys"` // decrypt variables and sign workload identities
}

// transferTimeout bounds the transfer of a snapshot, so that a Nomad that hangs doesn't stop the ledger's backups.
const transferTimeout = 3 * time.Minute

// Save returns Nomad's state, encrypted. Auditors may download backups, and the state has Nomad's tokens
// and customers' jobs.
func (s *Servers) Save(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	aead, err := s.cipher()
	if err != nil {
		return nil, err
	}
	token, err := s.Token()
	if err != nil {
		return nil, err
	}
	stream, err := s.API.Operator().Snapshot(query(ctx))
	if err != nil {
		return nil, fmt.Errorf("take Nomad's snapshot: %w", err)
	}
	defer func() { _ = stream.Close() }()
	snapshot, err := io.ReadAll(stream) // the client checks Nomad's checksum
	if err != nil {
		return nil, fmt.Errorf("read Nomad's snapshot: %w", err)
	}
	// After the snapshot, so that a key from a rotation in between isn't missing.
	keys, err := s.rootKeys(ctx, token)
	if err != nil {
		return nil, fmt.Errorf("read Nomad's keyring: %w", err)
	}
	line, err := json.Marshal(header{Token: token, RootKeys: keys})
	if err != nil {
		return nil, err
	}
	return aead.Seal(nil, nil, bytes.Join([][]byte{line, snapshot}, []byte("\n")), nil), nil
}

// Restore replaces Nomad's state with what Save returned. Nomad's tokens are part of that state, so this
// server takes the saved management token over. newToken reports that it differs from the former one.
func (s *Servers) Restore(ctx context.Context, saved []byte) (newToken bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	h, snapshot, err := s.open(saved)
	if err != nil {
		return false, err
	}
	snapshot, err = rewrite(snapshot, func(state []byte) ([]byte, error) { return state, nil })
	if err != nil {
		return false, fmt.Errorf("read Nomad's snapshot: %w", err)
	}
	if err := s.awaitNomad(ctx); err != nil {
		return false, fmt.Errorf("reach Nomad: %w", err)
	}
	return s.replace(ctx, h, snapshot)
}

// open decrypts what Save returned.
func (s *Servers) open(saved []byte) (h header, snapshot []byte, _ error) {
	aead, err := s.cipher()
	if err != nil {
		return h, nil, err
	}
	plain, err := aead.Open(nil, nil, saved, nil)
	if err != nil {
		return h, nil, errors.New("it was encrypted with another secrets_key_file: give the servers that of the old cluster")
	}
	line, snapshot, _ := bytes.Cut(plain, []byte("\n"))
	err = json.Unmarshal(line, &h)
	return h, snapshot, err
}

// replace gives Nomad a snapshot and its keys, and this server the snapshot's token.
func (s *Servers) replace(ctx context.Context, h header, snapshot []byte) (newToken bool, _ error) {
	token, err := s.Token()
	if err != nil {
		return false, err
	}
	// An earlier try may have failed after Nomad had replaced its state, and with it the tokens.
	if h.Token != token && s.isManagementToken(ctx, h.Token) {
		if err := s.SetToken(h.Token); err != nil {
			return false, fmt.Errorf("nomad_token_file: %w", err)
		}
		token, newToken = h.Token, true
	}
	// The keys go first, since the scheduler needs them as soon as it has the jobs.
	for _, key := range h.RootKeys {
		if err := s.addRootKey(ctx, token, key); err != nil {
			return false, fmt.Errorf("add a key to Nomad's keyring: %w", err)
		}
	}
	// Writing the present token shows that the file can be replaced, while nothing is lost yet.
	if h.Token != token {
		if err := s.SetToken(token); err != nil {
			return false, fmt.Errorf("nomad_token_file: %w", err)
		}
	}
	if _, err := s.API.Operator().SnapshotRestore(bytes.NewReader(snapshot), write(ctx)); err != nil {
		return false, fmt.Errorf("restore Nomad's snapshot: %w", err)
	}
	if h.Token == token {
		return newToken, nil
	}
	return true, s.SetToken(h.Token)
}

// startTimeout is how long a Nomad server may take to start and elect a leader.
const startTimeout = time.Minute

// awaitNomad waits until Nomad has a leader and its ACLs. A restore may directly follow the first start.
func (s *Servers) awaitNomad(ctx context.Context) error {
	deadline := time.Now().Add(startTimeout)
	for {
		err := s.bootstrap(ctx)
		if err == nil || time.Now().After(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(250 * time.Millisecond):
		}
	}
}

func (s *Servers) isManagementToken(ctx context.Context, token string) bool {
	q := query(nomad.WithToken(ctx, token)) // or the transport would send the server's own
	q.AuthToken = token
	self, _, err := s.API.ACLTokens().Self(q)
	return err == nil && self.Type == "management"
}

func (s *Servers) cipher() (cipher.AEAD, error) {
	text, err := s.SecretsKey()
	if err != nil {
		return nil, err
	}
	return backupkey.Cipher(text, "joule nomad backup v1")
}
