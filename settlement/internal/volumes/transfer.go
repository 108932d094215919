package volumes

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

const (
	// handoverWait is how long a task waits for the last snapshot of a writer that is stopping. It outlasts the kill timeout.
	handoverWait = 45 * time.Second
	uploadsMax   = 200 // of one volume at once
	// objectBytesMin is the least that an object counts against the quota.
	objectBytesMin = 4 << 10
)

// Task is a lease whose host makes a step.
type Task struct {
	Lease uint64 `json:"lease"`
	Alloc string `json:"alloc"` // tells leases apart after a restore, which can reuse their numbers
	Job   string `json:"job"`

	Supplier string        `json:"-"`
	Opened   time.Time     `json:"-"`
	Standing Standing      `json:"-"`
	Mounts   volume.Mounts `json:"-"` // of its job
	Rescue   volume.Mounts `json:"-"` // for the results that an attached client hasn't fetched
}

func (t *Task) is(other *Task) bool { return t.Lease == other.Lease && t.Alloc == other.Alloc }

// Standing says whether a task may write.
type Standing int

// The standings.
const (
	Gone    Standing = iota // it has ended, or its host is lost
	Leaving                 // it may save its files until a successor takes over
	Running
)

func (s *Store) standingOfWriter(ctx context.Context, r *record) (Standing, error) {
	if r.Writer == nil {
		return Gone, nil
	}
	return s.Standing(ctx, *r.Writer)
}

// dismissWriter refuses if a task may still write the volume, and otherwise makes sure that none can.
func (s *Store) dismissWriter(ctx context.Context, r *record) error {
	standing, err := s.standingOfWriter(ctx, r)
	if err != nil {
		return err
	}
	if standing != Gone {
		return refuse(conflict, "volume %q is being written by %s", r.Name, r.Writer.Job)
	}
	r.setWriter(nil)
	r.WriterJob = ""
	return nil
}

// releaseWriter ends the turn of a writer whose task lives on. It forgets the former writers that are gone.
func (s *Store) releaseWriter(ctx context.Context, r *record) {
	r.FormerWriters = slices.DeleteFunc(r.FormerWriters, func(former formerWriter) bool {
		standing, err := s.Standing(ctx, former.Task)
		return former.is(r.Writer) || err == nil && standing == Gone
	})
	r.FormerWriters = append(r.FormerWriters, formerWriter{*r.Writer, r.head().GetId()})
	r.setWriter(nil)
}

// hasChangedAfter reports whether a task has released the volume, and its working copy is older than the newest snapshot (rule R1).
// If that task wrote again, its next snapshot would undo the newer one.
func (r *record) hasChangedAfter(task *Task) bool {
	return slices.ContainsFunc(r.FormerWriters, func(former formerWriter) bool { return former.is(task) && former.Head != r.head().GetId() })
}

// setWriter also closes the uploads of tasks, which fences the previous writer. Its host may be cut off and still running,
// and could otherwise commit old files over its successor's snapshot.
func (r *record) setWriter(task *Task) {
	r.Writer = task
	r.closeUploads(func(u *upload) bool { return u.Alloc != "" })
}

func (r *record) closeUploads(matches func(*upload) bool) {
	for _, u := range r.Uploads {
		if !u.IsClosed && matches(u) {
			u.IsClosed = true
			r.markUntidy()
		}
	}
	r.Uploads = slices.DeleteFunc(r.Uploads, func(u *upload) bool { return u.IsClosed && u.Bytes == 0 })
}

// step is one call of a customer or a host.
type step struct {
	*joulev1.VolumeStep
	store    *Store
	customer ledger.Customer
	task     *Task // nil: the customer calls
	result   *joulev1.VolumeStepResult

	isOverQuota bool
}

// Step carries out a step of a transfer, for a task's host or with nil for the customer.
func (s *Store) Step(ctx context.Context, customer ledger.Customer, task *Task, wanted *joulev1.VolumeStep) (*joulev1.VolumeStepResult, error) {
	st := &step{VolumeStep: wanted, store: s, customer: customer, task: task, result: &joulev1.VolumeStepResult{}}
	do, isKnown := map[joulev1.VolumeAction]func(context.Context) error{
		joulev1.VolumeAction_VOLUME_ACTION_READ:       st.read,
		joulev1.VolumeAction_VOLUME_ACTION_WRITE:      st.write,
		joulev1.VolumeAction_VOLUME_ACTION_SIGN:       st.sign,
		joulev1.VolumeAction_VOLUME_ACTION_COMMIT:     st.commitOne,
		joulev1.VolumeAction_VOLUME_ACTION_COMMIT_ALL: st.commitAll,
		joulev1.VolumeAction_VOLUME_ACTION_PROMOTE:    st.promote,
		joulev1.VolumeAction_VOLUME_ACTION_CLOSE:      st.close,
	}[wanted.GetAction()]
	if !isKnown {
		return nil, refuse(invalid, "step.action: %v is unknown", wanted.GetAction())
	}
	if err := st.checkVolume(); err != nil {
		return nil, err
	}
	if err := do(ctx); err != nil {
		return nil, err
	}
	return st.result, nil
}

func (st *step) checkVolume() error {
	if err := checkName(st.Volume); err != nil {
		return err
	}
	if st.task != nil && st.mount().Name == "" {
		return refuse(forbidden, "the job doesn't mount volume %q", st.Volume)
	}
	return nil
}

// mount returns how the task's job names the volume; zero: it doesn't.
func (st *step) mount() volume.Mount {
	for _, m := range slices.Concat(st.task.Mounts, st.task.Rescue).Volumes() {
		if m.Name == st.Volume {
			return m
		}
	}
	return volume.Mount{}
}

func (st *step) alloc() string {
	if st.task == nil {
		return ""
	}
	return st.task.Alloc
}

// find returns the volume, if the caller may use it.
func (st *step) find(c *catalog) (*record, error) {
	r, err := c.find(st.Volume)
	if err == nil && st.task != nil && len(r.OnlySuppliers) > 0 && !slices.Contains(r.OnlySuppliers, st.task.Supplier) {
		return nil, refuse(forbidden, "volume %q is not for the hosts of supplier %q", r.Name, st.task.Supplier)
	}
	return r, err
}

// run applies do to the volume, and stores the result if isChange is set.
func (st *step) run(ctx context.Context, isChange bool, do func(*catalog, *record) error) error {
	withVolume := func(c *catalog) error {
		r, err := st.find(c)
		if err != nil {
			return err
		}
		return do(c, r)
	}
	if isChange {
		return st.store.update(ctx, ownerOf(st.customer), withVolume)
	}
	c, err := st.store.load(ctx, ownerOf(st.customer))
	if err != nil {
		return err
	}
	return withVolume(c)
}

// ownUpload returns an open upload of the caller.
func (st *step) ownUpload(r *record, number uint64) (*upload, error) {
	i := slices.IndexFunc(r.Uploads, func(u *upload) bool { return u.Number == number && u.Alloc == st.alloc() && !u.IsClosed })
	if i < 0 || st.task != nil && st.task.Standing == Gone {
		return nil, refuse(conflict, "upload %d of volume %q has ended: it was idle for too long, or its task was replaced", number, r.Name)
	}
	return r.Uploads[i], nil
}

// read chooses a snapshot. Only the customer's choice postpones its expiry.
func (st *step) read(ctx context.Context) error {
	if st.task != nil {
		st.Snapshot = st.mount().Snapshot
	}
	choose := func(_ *catalog, r *record) (err error) {
		st.result.Snapshot, err = r.snapshot(st.Snapshot)
		r.noteRead(st.result.Snapshot, st.Tentative)
		return err
	}
	storesUse := st.task == nil
	if !storesUse || !st.Tentative {
		return st.run(ctx, storesUse, choose)
	}
	// A download can do without the note, so that customers can copy their files out of a full bucket.
	writing, cancel := context.WithTimeout(ctx, fullWriteWait)
	defer cancel()
	err := st.run(writing, true, choose)
	if isBucketFault(err) {
		return st.run(ctx, false, choose)
	}
	return err
}

func (st *step) write(ctx context.Context) error {
	if err := st.checkMayWrite(ctx); err != nil {
		return err
	}
	if err := st.checkUploadsAreSafe(ctx); err != nil { // already now, before a task's command has run in vain
		return err
	}
	return st.store.update(ctx, ownerOf(st.customer), func(c *catalog) error {
		c.Namespace = st.customer.Namespace
		c.findOrAdd(st.Volume)
		r, err := st.find(c)
		if err != nil {
			return err
		}
		st.result.Wait, err = st.takeOver(ctx, c, r)
		if err != nil || st.result.Wait {
			return err
		}
		if len(r.Uploads) >= uploadsMax {
			return refuse(conflict, "volume %q has %d unfinished uploads, which is the limit", r.Name, len(r.Uploads))
		}
		st.result.Upload, st.result.Snapshot = c.nextNumber(), r.head()
		st.result.CanCommitAll = true
		st.result.CanCompress = st.store.CanCompress()
		if st.task == nil {
			st.result.Base = r.newestOfCustomer()
			markUsed(st.result.Base)
		} else {
			st.result.Base = r.baseOf(st.task)
		}
		r.Uploads = append(r.Uploads, &upload{Number: st.result.Upload, Alloc: st.alloc(), Active: time.Now()})
		return nil
	})
}

func (st *step) checkMayWrite(ctx context.Context) error {
	if st.task != nil && !st.mount().IsSaved() {
		return refuse(forbidden, "the job may only read volume %q", st.Volume)
	}
	return st.checkSolvent(ctx)
}

func (st *step) checkSolvent(ctx context.Context) error {
	if st.task != nil { // a task that has spent the last of the money still saves its work
		return nil
	}
	return st.store.checkSolvent(ctx, st.customer)
}

func (s *Store) checkSolvent(ctx context.Context, customer ledger.Customer) error {
	isSolvent, err := s.Solvent(ctx, customer)
	if err == nil && !isSolvent {
		return refuse(insufficient, "%s can't store files without money on an active account", customer.Name)
	}
	return err
}

// takeOver makes the caller the volume's only writer, or says that it must wait.
func (st *step) takeOver(ctx context.Context, c *catalog, r *record) (wait bool, _ error) {
	if st.task == nil {
		return false, st.store.dismissWriter(ctx, r)
	}
	isWriter := r.Writer != nil && r.Writer.is(st.task)
	isRescue := slices.Contains(st.task.Rescue, st.mount()) // readers choose its snapshots by their lease
	if st.task.Standing == Gone || st.task.Standing == Leaving && !isWriter && !isRescue {
		return false, refuse(conflict, "the task is being stopped or replaced, so it can't write volume %q", r.Name)
	}
	if !isWriter && r.hasChangedAfter(st.task) {
		return false, refuse(conflict, "volume %q has got a newer snapshot since the task released it", r.Name)
	}
	if !isWriter {
		standing, err := st.store.standingOfWriter(ctx, r)
		switch {
		case err != nil:
			return false, err
		case standing == Running:
			return false, refuse(conflict, "volume %q is being written by %s", r.Name, r.Writer.Job)
		// Taking over now would close the writer's upload, and lose its last snapshot.
		case standing == Leaving && time.Since(st.task.Opened) < handoverWait:
			return true, nil
		}
	}
	if r.WriterJob != st.task.Job {
		r.WriterJob, r.WriterSince = st.task.Job, c.LastNumber
	}
	r.setWriter(st.task)
	return false, nil
}

// newestOfCustomer returns the newest snapshot whose hashes aren't a host's word, or nil.
// A put leaves out the pieces whose hashes its base has. With a host's snapshot as the base, that host could choose the
// bytes behind the customer's files.
func (r *record) newestOfCustomer() *joulev1.VolumeSnapshot {
	for _, s := range slices.Backward(r.Snapshots) {
		if s.Supplier == "" {
			return s
		}
	}
	return nil
}

func (st *step) sign(ctx context.Context) error {
	if len(st.Requests) > bucket.BatchMax {
		return refuse(invalid, "step.requests: want at most %d, got %d", bucket.BatchMax, len(st.Requests))
	}
	client, err := st.store.Client()
	if err != nil {
		return bucketFault(err)
	}
	isPut := func(r *joulev1.BucketRequest) bool {
		return r.Operation == joulev1.BucketOperation_BUCKET_OPERATION_PUT
	}
	isWrite := st.Upload != 0 && len(st.Requests) == 0 || slices.ContainsFunc(st.Requests, isPut)
	if isWrite {
		if err := st.checkSolvent(ctx); err != nil {
			return err
		}
		if err := st.checkUploadsAreSafe(ctx); err != nil {
			return err
		}
		if err := st.store.countAll(ctx); err != nil {
			st.store.Log.WarnContext(ctx, "can't sum up the bucket for volumes.total_gib, so no uploads are signed", "error", err) // it may name another customer
			return refuse(unavailable, "the server can't tell how full the region's bucket for volumes is: try again; the server's log says why")
		}
	}
	// The signatures leave this server only after the catalog has counted their bytes. A signature can't be taken back, so
	// one that wasn't counted would let its holder exceed the quota.
	var downloaded downloads
	var from *record
	signAll := func(c *catalog, r *record) error {
		downloaded, from = c.Downloads, r
		st.result.Wait = false
		st.renew(r)
		st.result.Signed = &joulev1.SignBucketRequestsResponse{CaPem: client.Key.CA}
		for _, wanted := range st.Requests {
			request, err := st.allow(c, r, wanted)
			if err != nil {
				return err
			}
			request.Bucket = client.Bucket
			signed := &joulev1.SignedBucketRequest{Method: request.Method, Url: client.Key.Presign(request, time.Now()), Headers: request.Headers}
			st.result.Signed.Requests = append(st.result.Signed.Requests, signed)
		}
		return nil
	}
	err = st.run(ctx, isWrite, signAll)
	if err != nil && st.isOverQuota {
		st.store.collectGarbage(ctx, ownerOf(st.customer))
		err = st.run(ctx, isWrite, signAll)
	}
	if st.result.Wait {
		st.result.Signed = nil // the quota hasn't counted them
		return nil
	}
	if err != nil {
		return err
	}
	return st.countDownloads(ctx, downloaded, from)
}

// renew keeps a customer's upload and its base from expiring, if the step names them.
func (st *step) renew(r *record) {
	u, err := st.ownUpload(r, st.Upload)
	if err != nil || st.task != nil {
		return
	}
	u.Active = time.Now()
	base, _ := r.snapshot(st.Snapshot) // the commit refuses one that is gone
	markUsed(base)
}

// allow builds a request. The signature of a PUT covers the object's length and MD5, and the length counts against the quota.
// A GET needs no guards, because no part of its path can name another customer's object.
func (st *step) allow(c *catalog, r *record, wanted *joulev1.BucketRequest) (request bucket.Request, _ error) {
	o, err := volume.ParseObject(wanted.Name)
	if err != nil {
		return request, refuse(invalid, "step.requests.name: %v", err)
	}
	request = bucket.Request{Method: http.MethodGet, Object: st.store.dataPrefix(ownerOf(st.customer), r) + o.String()}
	if wanted.Operation == joulev1.BucketOperation_BUCKET_OPERATION_GET {
		return request, nil
	}
	if wanted.Operation != joulev1.BucketOperation_BUCKET_OPERATION_PUT {
		return request, refuse(forbidden, "step.requests.operation: want GET or PUT, got %v", wanted.Operation)
	}
	u, err := st.ownUpload(r, o.Upload)
	if err != nil {
		return request, err
	}
	bytes := counted(o)
	if !st.fits(c, r, bytes) {
		return request, st.overQuota(c, bytes)
	}
	if err := st.reserve(c, bytes); err != nil {
		return request, err
	}
	u.Bytes, u.Active = u.Bytes+bytes, time.Now()
	if st.task != nil {
		c.renewUploads(st.task.Alloc)
	}
	r.StoredBytes, r.SignedBytes = r.StoredBytes+bytes, r.SignedBytes+bytes
	request.Method = http.MethodPut
	request.Headers = map[string]string{"content-length": fmt.Sprint(o.Size), "content-md5": base64.StdEncoding.EncodeToString(o.MD5[:])}
	return st.store.guards.Load().Add(request), nil
}

// renewUploads keeps all of a task's uploads open, because they wait for each other to be committed.
func (c *catalog) renewUploads(alloc string) {
	for i, r := range c.Volumes {
		if r.Writer == nil || r.Writer.Alloc != alloc {
			continue
		}
		for _, u := range c.edit(i).Uploads {
			if u.Alloc == alloc && !u.IsClosed {
				u.Active = time.Now()
			}
		}
	}
}

func counted(o volume.Object) uint64 { return max(uint64(o.Size), objectBytesMin) }

// close ends the upload, and the turn of a task that writes.
func (st *step) close(ctx context.Context) error {
	return st.run(ctx, true, func(_ *catalog, r *record) error {
		r.closeUploads(func(u *upload) bool { return u.Number == st.Upload && u.Alloc == st.alloc() })
		if r.Writer != nil && r.Writer.Alloc == st.alloc() {
			st.store.releaseWriter(ctx, r)
		}
		return nil
	})
}
