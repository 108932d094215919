package notary

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/receipt"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/seal"
)

const (
	patience  = 3 * time.Second // how long a query waits for the sealer, and again for signatures
	pageBytes = 2 << 20         // after which a period's page ends
	pageStubs = 256             // or after so many documents that are read from the journal
)

// ErrPage says that a page's token is not one of this log.
var ErrPage = errors.New("page: want the next_page of an earlier answer")

func unavailable(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrUnavailable, fmt.Sprintf(format, args...))
}

// Query asks for documents by name, or for those of a period. With neither, it asks only for the log's state.
type Query struct {
	Owner     string // see receipt.Document.BelongsTo; "": anybody's
	Names     []string
	Period    string
	Page      string
	KnownSize int64
	SealNow   bool
}

func (q *Query) owns(owners []string) bool {
	return len(owners) > 0 && (q.Owner == "" || slices.Contains(owners, q.Owner))
}

func (q *Query) wants(d seal.Document) bool {
	return q.owns(d.Owners) && (slices.Contains(q.Names, d.Name) || q.Period != "" && strings.HasPrefix(d.Day, q.Period))
}

// catchUp waits until every block that the journal has now is read.
func (n *Notary) catchUp(ctx context.Context) error {
	last, _ := n.cfg.Node.Journal().Last()
	if last == 0 {
		return unavailable("the ledger is empty")
	}
	signal(n.wake, struct{}{})
	if !n.await(ctx, patience, func() bool { return n.block >= last }) {
		return unavailable("it is still sealing the journal")
	}
	return nil
}

// Answer answers from every block that the journal has now.
func (n *Notary) Answer(ctx context.Context, q *Query) (*joulev1.Receipts, error) {
	if err := n.catchUp(ctx); err != nil {
		return nil, err
	}
	out := &answer{Receipts: &joulev1.Receipts{}}
	if err := n.collect(ctx, q, out); err != nil {
		return nil, err
	}
	if err := n.rebuild(ctx, out.items); err != nil {
		return nil, err
	}
	for _, it := range out.items {
		out.Items = append(out.Items, string(it.Text()))
	}
	return out.Receipts, nil
}

// answer is an answer whose items aren't written yet.
type answer struct {
	*joulev1.Receipts
	items []*item
}

// collect takes what the store has for a query.
func (n *Notary) collect(ctx context.Context, q *Query, out *answer) error {
	if q.Page != "" {
		return n.view(func(t table, s *seal.Sealer) error { return nextPage(t, q, s.Log().N, out) })
	}
	if q.SealNow {
		if err := n.sealFor(ctx, q); err != nil {
			return err
		}
	}
	checkpoint, err := n.checkpointFor(ctx, q)
	if err != nil {
		return err
	}
	return n.view(func(t table, s *seal.Sealer) (err error) {
		if checkpoint.N > s.Log().N {
			return unavailable("it is rebuilding its index of receipts")
		}
		out.Log, err = n.logState(t, checkpoint, q, s.Log().N)
		if err != nil {
			return err
		}
		if q.Period != "" {
			return page(t, q, checkpoint.N, nil, out)
		}
		return named(t, s, q, checkpoint.N, out)
	})
}

// sealFor has the documents sealed that a query wants, if any of them waits for that.
func (n *Notary) sealFor(ctx context.Context, q *Query) error {
	waiting := false
	err := n.view(func(_ table, s *seal.Sealer) error {
		waiting = slices.ContainsFunc(s.Unsealed(), q.wants)
		return nil
	})
	if err != nil || !waiting {
		return err
	}
	n.mu.Lock()
	pause := tickEvery - time.Since(n.ticked)
	n.mu.Unlock()
	sleep(ctx, pause, nil)
	if err := n.tick(ctx); err != nil {
		return err
	}
	return n.catchUp(ctx)
}

// checkpointFor returns the best signed checkpoint for a query. While witnesses are unreachable, that is
// the last one that they have cosigned, if it has all the documents.
func (n *Notary) checkpointFor(ctx context.Context, q *Query) (signedCheckpoint, error) {
	var origin string
	var needed int64
	err := n.view(func(t table, s *seal.Sealer) error {
		origin = s.Log().Origin
		for _, name := range q.Names {
			if at, ok := t.find(name, s.Log().N); ok {
				needed = max(needed, at.seal+1)
			}
		}
		if len(q.Names) == 0 {
			needed = s.Log().N
		}
		return nil
	})
	if err != nil {
		return signedCheckpoint{}, err
	}
	var best signedCheckpoint
	suffices := func(c signedCheckpoint) bool { return c.Origin == origin && c.N >= needed }
	enough := n.await(ctx, patience, func() bool {
		best = n.signed
		if suffices(n.witnessed) {
			best = n.witnessed
		}
		return suffices(best)
	})
	if !enough && (best.Origin != origin || q.Period != "") {
		return best, unavailable("a majority of the servers hasn't signed the log yet")
	}
	return best, nil
}

func (n *Notary) logState(t table, c signedCheckpoint, q *Query, size int64) (*joulev1.LogState, error) {
	n.mu.Lock()
	state := &joulev1.LogState{Checkpoint: string(c.note), Policy: n.policy(c.Origin, n.servers), Keys: string(n.keys)}
	if q.Owner == "" && len(q.Names) == 0 {
		state.FormerPolicies = n.formerPolicies()
	}
	n.mu.Unlock()
	if q.KnownSize <= size { // else the client has seen seals that this history lacks, which it will notice
		proof, err := proveConsistency(t, q.KnownSize, c.N)
		if err != nil {
			return nil, err
		}
		for _, hash := range proof {
			state.Consistency = append(state.Consistency, hash[:])
		}
	}
	for _, at := range t.restores() {
		if at.seal >= c.N {
			continue
		}
		item, err := t.item(at, c.N)
		if err != nil {
			return nil, err
		}
		state.Restores = append(state.Restores, string(item.Text()))
	}
	return state, nil
}

// named adds the documents that a query names, or why they are missing. Somebody else's are not found.
func named(t table, s *seal.Sealer, q *Query, size int64, out *answer) error {
	unsealed := map[string]bool{}
	for _, d := range s.Unsealed() {
		unsealed[d.Name] = q.owns(d.Owners)
	}
	for _, name := range q.Names {
		at, sealed := t.find(name, s.Log().N)
		if sealed && q.Owner != "" {
			d, err := receipt.ParseDocument(t.document(at))
			sealed = err == nil && d.BelongsTo(q.Owner)
		}
		if sealed && at.seal < size {
			item, err := t.item(at, size)
			if err != nil {
				return err
			}
			out.items = append(out.items, item)
			continue
		}
		reason := joulev1.MissingReceipt_REASON_SEALING
		if !sealed && !unsealed[name] {
			reason = whyNotFinal(s, q, name)
		}
		out.Missing = append(out.Missing, &joulev1.MissingReceipt{Name: name, Reason: reason})
	}
	return nil
}

func whyNotFinal(s *seal.Sealer, q *Query, name string) joulev1.MissingReceipt_Reason {
	owners, ended := s.Unfinished(seal.LeaseOf([]byte(name)))
	switch {
	case !q.owns(owners):
		return joulev1.MissingReceipt_REASON_NOT_FOUND
	case ended:
		return joulev1.MissingReceipt_REASON_UNCONVERTED
	}
	return joulev1.MissingReceipt_REASON_OPEN
}

// page adds a party's documents of a period, from a key's end on. Its token is the log's size and the next key's end.
func page(t table, q *Query, size int64, from []byte, out *answer) error {
	prefix := partyKey(q.Owner, q.Period)
	total, stubs := 0, 0
	for key, at := range t.partyPlaces(prefix, slices.Concat(prefix, from)) {
		if at.seal >= size {
			continue
		}
		if total >= pageBytes || stubs >= pageStubs {
			out.NextPage = base64.RawURLEncoding.EncodeToString(append(numbers(nil, size), key[len(prefix):]...))
			break
		}
		item, err := t.item(at, size)
		if err != nil {
			return err
		}
		out.items = append(out.items, item)
		total += len(item.Text())
		if item.isStub() {
			stubs++
		}
	}
	return nil
}

func nextPage(t table, q *Query, sealed int64, out *answer) error {
	token, err := base64.RawURLEncoding.DecodeString(q.Page)
	if err != nil || len(token) < 8 || binary.BigEndian.Uint64(token) > uint64(sealed) || q.Period == "" {
		return ErrPage
	}
	return page(t, q, int64(binary.BigEndian.Uint64(token)), token[8:], out)
}
