package volumes

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/joulecloud/joule/internal/bucket"
)

// A journal keeps a catalog as objects that never change, so it needs no conditional writes (rule V1).
//
// A server claims an epoch with an empty object that sorts after all others. Only then does it read the journal. It writes
// the whole catalog, and then changes. A write counts once a listing shows no object after it. So either the writer
// sees its successor's claim, or the successor sees the write.

const (
	claimKind, wholeKind, changesKind = "claim", "whole", "changes"

	// The whole catalog is written again once the changes outweigh it, or there are too many to read quickly.
	changesBytesMin, changesMax = 64 << 10, 200
	requestsAtOnce              = 16
)

// position names an object of a journal.
type position struct {
	epoch  uint64
	writer string // random, since two servers may claim one epoch
	number uint64
	kind   string
}

// String returns the object's name. Its numbers have a fixed width, because the bucket lists names in the order of their
// bytes. Otherwise epoch 10 would sort before epoch 9, and confirm would overlook a successor.
func (p position) String() string {
	return fmt.Sprintf("%010d-%s-%012d-%s", p.epoch, p.writer, p.number, p.kind)
}

func (p position) next(kind string) position { return position{p.epoch, p.writer, p.number + 1, kind} }

type journal struct {
	store *Store
	owner string

	current               *catalog // nil: this server has no claim
	last                  position // of this server's last object
	changes, changesBytes int      // since the whole catalog
	lastRead              string   // the rank of the last entry that read has replayed

	writing atomic.Pointer[time.Time] // when the last write began; nil: it has succeeded
}

func (s *Store) journalPrefix(owner string) string { return s.Prefix + "journals/" + owner + "/" }

// positions lists a journal's objects after a name.
func (s *Store) positions(ctx context.Context, owner, after string) (all []position, _ error) {
	err := s.listAfter(ctx, s.journalPrefix(owner), after, func(o bucket.Object) error {
		var p position
		_, err := fmt.Sscanf(strings.ReplaceAll(o.Key, "-", " "), "%d %s %d %s", &p.epoch, &p.writer, &p.number, &p.kind)
		if err == nil && p.String() == o.Key {
			all = append(all, p)
		}
		return nil
	})
	slices.SortFunc(all, func(a, b position) int { return strings.Compare(a.String(), b.String()) })
	return all, err
}

func (j *journal) load(ctx context.Context, toChange bool) (c *catalog, err error) {
	if j.current != nil {
		return j.current, nil
	}
	all, err := j.store.positions(ctx, j.owner, "")
	if err == nil && toChange {
		all, err = j.claim(ctx, all)
	}
	if err != nil {
		return nil, err
	}
	c, err = j.read(ctx, all, toChange)
	if err == nil && toChange {
		j.current = c
	}
	return c, err
}

// claim begins an epoch, and lists the journal again. The catalog must be read from that second listing. The predecessor can
// have a write confirmed until the claim arrives, and the first listing would lack it.
func (j *journal) claim(ctx context.Context, known []position) ([]position, error) {
	claim := position{epoch: 1, writer: strings.ToLower(rand.Text()[:12]), kind: claimKind}
	if len(known) > 0 {
		claim.epoch += known[len(known)-1].epoch
	}
	if err := j.put(ctx, claim, nil); err != nil {
		return nil, err
	}
	return j.confirm(ctx, "")
}

func (j *journal) put(ctx context.Context, p position, body []byte) error {
	j.last = p
	j.writing.Store(new(time.Now()))
	_, err := j.store.call(ctx, bucket.Request{Method: http.MethodPut, Object: j.store.journalPrefix(j.owner) + p.String()}, body, nil)
	if err == nil {
		j.writing.Store(nil)
	}
	return err
}

// confirm lists the journal after a name, and checks that it ends with this server's last object.
func (j *journal) confirm(ctx context.Context, after string) ([]position, error) {
	all, err := j.store.positions(ctx, j.owner, after)
	switch {
	case err != nil:
		return nil, err
	case len(all) == 0 || all[len(all)-1].String() < j.last.String():
		return nil, bucketFault(errNotListed)
	case all[len(all)-1] != j.last:
		return nil, errSuperseded
	}
	return all, nil
}

var errNotListed = errors.New("its listing lacks an object that was just written, so its operator must fix or replace it")

// read replays the last whole catalog, its changes and the marks after them.
func (j *journal) read(ctx context.Context, all []position, toChange bool) (*catalog, error) {
	var chain []position
	var removals []removal
	isBroken := false
	j.lastRead = ""
	for _, p := range entriesOf(all) {
		j.lastRead = p.rank()
		m, _, isMark := p.asMark()
		switch {
		case isMark:
			removals = append(removals, m)
		case p.kind == wholeKind:
			chain, removals, isBroken = []position{p}, nil, false
		case len(chain) > 0 && p == chain[len(chain)-1].next(changesKind):
			chain = append(chain, p)
		default:
			isBroken = true
		}
	}
	// A journal with a gap is refused. The catalog could lack snapshots, and the clean-up would then delete their objects.
	if isBroken {
		return nil, j.damaged()
	}
	c, err := j.readChain(ctx, all, chain, toChange)
	if err != nil {
		return nil, err
	}
	for _, m := range removals {
		c.remove(m)
	}
	c.freeze()
	return c, nil
}

// readChain replays a whole catalog and its changes. Before there is any, it reads the single object of release 0.6.
func (j *journal) readChain(ctx context.Context, all, chain []position, toChange bool) (*catalog, error) {
	if len(chain) == 0 {
		return j.begin(ctx, all, toChange)
	}
	entries := make([]entry, len(chain))
	var reads errgroup.Group
	reads.SetLimit(requestsAtOnce)
	for i, p := range chain {
		reads.Go(func() error { return j.get(ctx, p, &entries[i]) })
	}
	if err := reads.Wait(); err != nil {
		return nil, err
	}
	c := &catalog{}
	for _, e := range entries {
		c.replay(e)
	}
	return c, c.checkVersion()
}

// begin returns the catalog of a journal that has only claims. One of them must be in the seal, or else the journal was lost.
func (j *journal) begin(ctx context.Context, claims []position, toChange bool) (*catalog, error) {
	o := &singleObject{store: j.store, owner: j.owner}
	if err := o.read(ctx); err != nil {
		return nil, err
	}
	if o.loaded.Version == singleObjectVersion {
		if toChange {
			return o.seal(ctx, j.last.String())
		}
		return o.loaded, nil
	}
	if slices.ContainsFunc(claims, func(p position) bool { return p.String() == o.loaded.SealedBy }) {
		return o.loaded, nil
	}
	now, err := j.store.positions(ctx, j.owner, "")
	switch {
	case err != nil:
		return nil, err
	case !slices.Equal(now, claims):
		return nil, errSuperseded
	}
	return nil, j.damaged()
}

func (j *journal) damaged() error {
	return bucketFault(fmt.Errorf("%s lacks objects, which its operator must restore", j.store.journalPrefix(j.owner)))
}

func (j *journal) get(ctx context.Context, p position, e *entry) error {
	request := bucket.Request{Method: http.MethodGet, Object: j.store.journalPrefix(j.owner) + p.String()}
	status, err := j.store.call(ctx, request, nil, func(resp *http.Response) error { return json.NewDecoder(resp.Body).Decode(e) }, http.StatusNotFound)
	if status != 0 { // the journal was trimmed after a newer whole catalog
		return errSuperseded
	}
	return err
}

// save gives the claim up if it fails, because its write may still arrive. The next epoch's whole catalog then overrides that.
func (j *journal) save(ctx context.Context, c *catalog) error {
	before := j.current
	if before == nil { // it was read without a claim
		return nil
	}
	j.current = nil
	if c != before || j.last.kind == claimKind {
		if err := j.append(ctx, c, before); err != nil {
			return err
		}
	}
	// A batch without a change is confirmed too. Another server may have claimed the journal since, and a read from memory
	// would then miss changes that were acknowledged.
	if _, err := j.confirm(ctx, strings.TrimSuffix(j.last.String(), j.last.kind)); err != nil {
		return err
	}
	j.current = c
	return nil
}

func (j *journal) append(ctx context.Context, c, before *catalog) error {
	// An epoch begins with the whole catalog, because the predecessor's last write may still arrive. Changes alone would be
	// replayed on top of a write that this server has never seen.
	if j.last.kind == claimKind || j.changes >= changesMax || j.changesBytes > max(changesBytesMin, c.frozenBytes()) {
		body, _ := json.Marshal(c) // plain fields can't fail
		j.changes, j.changesBytes = 0, 0
		return j.put(ctx, j.last.next(wholeKind), body)
	}
	body, _ := json.Marshal(c.changesSince(before))
	j.changes++
	j.changesBytes += len(body)
	return j.put(ctx, j.last.next(changesKind), body)
}

// trimJournal deletes the objects before the last whole catalog that its writer has confirmed, as a further object shows.
// An unconfirmed catalog may be a late write that a successor's mark overrides, and readers then still need the objects
// before it.
func (s *Store) trimJournal(ctx context.Context, owner string) error {
	all, err := s.positions(ctx, owner, "")
	if err != nil {
		return err
	}
	var obsolete []position
	for i := 1; i < len(all); i++ {
		if all[i-1].kind == wholeKind && all[i] == all[i-1].next(changesKind) {
			obsolete = all[:i-1]
		}
	}
	var objects []string
	for _, p := range obsolete {
		objects = append(objects, s.journalPrefix(owner)+p.String())
	}
	return s.deleteAll(ctx, objects)
}
