package notary

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/joulecloud/joule/settlement/internal/seal"
)

const (
	witnessTimeout   = 3 * time.Second
	witnessAnswerMax = 16 << 10
)

// Witness is an outsider who cosigns a checkpoint only if it extends the last one (c2sp.org/tlog-witness).
type Witness struct {
	URL string // before /add-checkpoint
	Key string // its verifier key
	// LogKey is for a witness that accepts one key for a log. Every server has it, and signs with it
	// what a majority has signed. nil: the witness knows the servers' own keys.
	LogKey ed25519.PrivateKey
}

func (w Witness) logKey() serverKey { return serverKey{Key: w.LogKey.Public().(ed25519.PublicKey)} }

// Validate names the field that is wrong.
func (w Witness) Validate() error {
	u, err := url.Parse(w.URL)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.User != nil {
		return fmt.Errorf("url: want an address such as https://witness.example, got %q", w.URL)
	}
	if _, err := torchwood.NewCosignatureVerifier(w.Key); err != nil {
		return fmt.Errorf("key: want the verifier key that the witness prints at its start, NAME+HASH+KEY, got %q", w.Key)
	}
	return nil
}

// witnessClient remembers what a witness has cosigned last.
type witnessClient struct {
	Witness
	size      int64 // that the witness is believed to know
	cosigned  torchwood.Checkpoint
	signature note.Signature
}

// witnessHTTP follows no redirect: a witness is an outsider, and must not point a server at its own network.
var witnessHTTP = &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}

// cosign adds the witnesses' signatures to a signed checkpoint, and returns how many these are.
func (p *publisher) cosign(ctx context.Context, head torchwood.Checkpoint, signed []byte) (_ []byte, count int) {
	var wg sync.WaitGroup
	for _, w := range p.witnesses {
		if w.cosigned != head {
			wg.Go(func() { p.report(ctx, troubleWitness+w.URL, p.submit(ctx, w, head, signed)) })
		}
	}
	wg.Wait()
	for _, w := range p.witnesses {
		if w.cosigned == head {
			signed = appendSignature(signed, w.signature)
			count++
		}
	}
	return signed, count
}

// errOtherSize says that the witness knows the log at another size. Every server submits to it.
var errOtherSize = errors.New("it keeps reporting another size")

func (p *publisher) submit(ctx context.Context, w *witnessClient, head torchwood.Checkpoint, signed []byte) (err error) {
	ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
	defer cancel()
	if w.LogKey != nil {
		signed, err = sign(w.LogKey, head.Origin, head.String())
		if err != nil {
			return err
		}
	}
	if w.size > head.N {
		w.size = 0 // the witness says its size again
	}
	for range 3 {
		var proof tlog.TreeProof
		err = p.view(func(t table, _ *seal.Sealer) (err error) {
			proof, err = proveConsistency(t, w.size, head.N)
			return err
		})
		if err == nil {
			err = w.add(ctx, head, proof, signed)
		}
		if !errors.Is(err, errOtherSize) {
			return err
		}
		if w.size > head.N {
			return fmt.Errorf("it has cosigned this log at size %d, and this server has only %d seals: history was lost or rewritten, unless the server is behind", w.size, head.N)
		}
	}
	return err
}

// proveConsistency proves that the larger of two trees extends the smaller.
func proveConsistency(t table, a, b int64) (tlog.TreeProof, error) {
	if min(a, b) == 0 {
		return nil, nil
	}
	return tlog.ProveTree(max(a, b), min(a, b), t)
}

// add makes one add-checkpoint call.
func (w *witnessClient) add(ctx context.Context, head torchwood.Checkpoint, proof tlog.TreeProof, signed []byte) error {
	body := fmt.Appendf(nil, "old %d\n", w.size)
	for _, hash := range proof {
		body = fmt.Appendf(body, "%s\n", hash)
	}
	body = fmt.Appendf(body, "\n%s", signed)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, strings.TrimRight(w.URL, "/")+"/add-checkpoint", bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := witnessHTTP.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, witnessAnswerMax))
	if err != nil {
		return err
	}
	switch resp.StatusCode {
	case http.StatusOK:
		return w.accept(head, answer)
	case http.StatusConflict:
		size, err := strconv.ParseUint(strings.TrimSpace(string(answer)), 10, 62)
		if err != nil {
			return fmt.Errorf("it answers 409 with %.40q, which is no size", answer)
		}
		w.size = int64(size)
		return errOtherSize
	case http.StatusNotFound, http.StatusForbidden:
		if w.LogKey != nil {
			return fmt.Errorf("it doesn't know log %s or its key: give its owner %s", head.Origin, w.logKey().verifierKey(head.Origin))
		}
		return fmt.Errorf("it doesn't know log %s or the servers' keys: give its owner the `log` lines of `joule receipt --policy`, or set log_key_file if it accepts only one key", head.Origin)
	case http.StatusUnprocessableEntity:
		return fmt.Errorf("it has cosigned another history of this log at size %d: there are two", w.size)
	}
	return fmt.Errorf("it answers %d: %.80q", resp.StatusCode, answer)
}

func (w *witnessClient) accept(head torchwood.Checkpoint, signatures []byte) error {
	w.size = head.N
	verifier, err := torchwood.NewCosignatureVerifier(w.Key)
	if err != nil {
		return err
	}
	opened, err := note.Open(append([]byte(head.String()+"\n"), signatures...), note.VerifierList(verifier))
	if err != nil || opened.Text != head.String() {
		return errors.New("its answer isn't signed by the configured key")
	}
	w.cosigned, w.signature = head, opened.Sigs[0]
	return nil
}
