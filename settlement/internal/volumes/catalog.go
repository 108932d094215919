// Package volumes keeps customers' volumes in the region's bucket: who may read and write them, their quota, and
// their expiry.
//
// Each customer has one catalog, which the leader keeps in memory and as a journal in the bucket. So the bucket alone has
// all that volumes need, and a region that is restored from an older backup still has the newest snapshots.
package volumes

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/joulecloud/joule/internal/bucket"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// The versions of a catalog.
const singleObjectVersion, journalVersion = 1, 2

// Error is a refusal, or a failure of the bucket.
type Error struct {
	Reason  joulev1.ErrorReason
	Message string

	isFull bool // the bucket itself has said so
}

func (e *Error) Error() string { return e.Message }

// The reasons of refusals.
const (
	invalid      = joulev1.ErrorReason_ERROR_REASON_INVALID
	notFound     = joulev1.ErrorReason_ERROR_REASON_NOT_FOUND
	forbidden    = joulev1.ErrorReason_ERROR_REASON_FORBIDDEN
	conflict     = joulev1.ErrorReason_ERROR_REASON_EXISTS // CONFLICT is about idempotency keys
	insufficient = joulev1.ErrorReason_ERROR_REASON_INSUFFICIENT
	closed       = joulev1.ErrorReason_ERROR_REASON_CLOSED
	unavailable  = joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE
)

func refuse(reason joulev1.ErrorReason, format string, args ...any) error {
	return &Error{Reason: reason, Message: fmt.Sprintf(format, args...)}
}

// Store is safe for concurrent use, also by several servers.
type Store struct {
	Endpoint string // of the bucket, as SCHEME://HOST
	Client   func() (*bucket.Client, error)
	Prefix   string // "", or ends with a slash
	Quota    func(customer string) uint64
	Total    *uint64       // the most that all customers together may store; nil: no limit
	Keep     time.Duration // how long a snapshot stays after it was last needed

	// DownloadLimit returns the bytes that may be signed for a customer in a month.
	DownloadLimit func(customer string) (bytes uint64, isLimited bool)
	// UsesJournal reports whether all servers are newer than release 0.6.
	UsesJournal func() bool

	Solvent  func(context.Context, ledger.Customer) (bool, error)
	Standing func(context.Context, Task) (Standing, error)
	// CanCompress reports whether all hosts read compressed snapshots.
	CanCompress func() bool
	// LiveMounts returns the mounts that jobs need, as values of volume.Meta by namespace.
	LiveMounts func(context.Context) (map[string][]string, error)
	// Unrecorded returns those of a namespace's volumes whose runs' records have expired. It gets each one's last save.
	Unrecorded func(ctx context.Context, namespace string, saved map[string]time.Time) ([]string, error)
	Log        *slog.Logger

	queues sync.Map // a *queue for each owner
	meters sync.Map // a *downloadMeter for each owner
	tally  tally
	probed atomic.Bool // the bucket is known to honour conditions

	guards  atomic.Pointer[bucket.Guards] // nil: the bucket hasn't passed its probe
	probing singleflight.Group
	health  atomic.Pointer[error]
}

// catalog lists a customer's volumes.
type catalog struct {
	header
	Volumes  []*record `json:"volumes"`             // by ID; only edit and find return one that may be changed
	Writes   []string  `json:"writes,omitempty"`    // random names of the latest writes, by which a server recognises one whose answer was lost
	SealedBy string    `json:"sealed_by,omitempty"` // in the single object, the claim that has begun the journal
}

type header struct {
	Version    int       `json:"version"`
	Namespace  string    `json:"namespace"`
	LastNumber uint64    `json:"last_number"` // of volumes, uploads and snapshots, so that none is used twice
	Downloads  downloads `json:"downloads,omitzero"`
	Swept      string    `json:"swept,omitempty"` // the day of the last sweep
}

func (h *header) checkVersion() error {
	if h.Version != singleObjectVersion && h.Version != journalVersion {
		return refuse(unavailable, "a newer server has written the catalog of volumes (version %d)", h.Version)
	}
	return nil
}

// record is a volume.
type record struct {
	ID            uint64                    `json:"id"`
	Name          string                    `json:"name"` // "": it is removed, but may still have objects
	Snapshots     []*joulev1.VolumeSnapshot `json:"snapshots"`
	OnlySuppliers []string                  `json:"only_suppliers,omitempty"`
	Writer        *Task                     `json:"writer,omitempty"`
	FormerWriters []formerWriter            `json:"former_writers,omitempty"`
	Uploads       []*upload                 `json:"uploads,omitempty"`
	StoredBytes   uint64                    `json:"stored_bytes"`          // with all that may still arrive
	SignedBytes   uint64                    `json:"signed_bytes"`          // only grows
	UntidyUntil   time.Time                 `json:"untidy_until,omitzero"` // the last moment at which it can gain unused objects
	Mounted       time.Time                 `json:"mounted,omitzero"`      // when a job that writes this temporary volume was last alive
	Fetching      uint64                    `json:"fetching,omitempty"`    // the results whose first download has begun, but not finished

	WriterJob      string    `json:"writer_job,omitempty"`      // that has written it last; "": the customer has changed it since
	WriterSince    uint64    `json:"writer_since,omitempty"`    // that job's snapshots have higher numbers
	GarbageBytes   uint64    `json:"garbage_bytes,omitempty"`   // the part of StoredBytes that waits for its signatures to expire
	Dropped        uint64    `json:"dropped,omitempty"`         // grows when it loses snapshots or closed uploads
	DroppedCounted uint64    `json:"dropped_counted,omitempty"` // its value when StoredBytes was last counted
	Tidied         time.Time `json:"tidied,omitzero"`

	frozen   []byte  // its JSON; nil: it is being edited
	original *record // from which edit has copied it
}

// formerWriter is a task that has released a volume, and the snapshot that was the newest then.
type formerWriter struct {
	Task
	Head uint64 `json:"head"`
}

// upload is a snapshot in the making. A closed one is kept while its signed requests can still be sent.
type upload struct {
	Number      uint64    `json:"number"`
	Alloc       string    `json:"alloc,omitempty"` // "": the customer's
	Bytes       uint64    `json:"bytes"`           // that were signed; once it is committed, only those that its snapshot doesn't have
	Active      time.Time `json:"active"`
	IsClosed    bool      `json:"closed,omitempty"`
	IsCommitted bool      `json:"committed,omitempty"`
}

// nextNumber never returns a number twice. Objects are named by these numbers, so an old signature could otherwise store an
// object in a new volume or upload.
func (c *catalog) nextNumber() uint64 {
	c.LastNumber++
	return c.LastNumber
}

func (c *catalog) index(id uint64) (i int, exists bool) {
	return slices.BinarySearchFunc(c.Volumes, id, func(r *record, id uint64) int { return cmp.Compare(r.ID, id) })
}

func (c *catalog) find(name string) (*record, error) {
	i := slices.IndexFunc(c.Volumes, func(r *record) bool { return r.Name == name })
	if i < 0 {
		return nil, refuse(notFound, "volume %q does not exist", name)
	}
	return c.edit(i), nil
}

func (c *catalog) findOrAdd(name string) *record {
	r, err := c.find(name)
	if err != nil {
		r = &record{ID: c.nextNumber(), Name: name}
		c.Volumes = append(c.Volumes, r)
	}
	return r
}

func (c *catalog) storedBytes() (sum uint64) {
	for _, r := range c.Volumes {
		sum += r.StoredBytes
	}
	return sum
}

// head returns the newest snapshot that isn't salvaged, or nil.
func (r *record) head() *joulev1.VolumeSnapshot {
	if len(r.Snapshots) == 0 || r.Snapshots[len(r.Snapshots)-1].Salvaged {
		return nil
	}
	return r.Snapshots[len(r.Snapshots)-1]
}

// snapshot returns the head for 0.
func (r *record) snapshot(id uint64) (*joulev1.VolumeSnapshot, error) {
	if id == 0 {
		return r.head(), nil
	}
	i := slices.IndexFunc(r.Snapshots, func(s *joulev1.VolumeSnapshot) bool { return s.Id == id })
	if i < 0 {
		return nil, refuse(notFound, "volume %q has no snapshot %d: it may have expired", r.Name, id)
	}
	return r.Snapshots[i], nil
}

// ownerOf names a customer in the bucket.
func ownerOf(c ledger.Customer) string { return fmt.Sprint(c.ID, "-", c.Name) }

func (s *Store) catalogsPrefix() string { return s.Prefix + "catalogs/" }

func (s *Store) ownersPrefix(owner string) string { return s.Prefix + "data/" + owner + "/" }

func (s *Store) dataPrefix(owner string, r *record) string {
	return fmt.Sprint(s.ownersPrefix(owner), r.ID, "/")
}
