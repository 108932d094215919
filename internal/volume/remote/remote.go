// Package remote moves a volume's snapshots between the region's bucket and a volume.Copy, for hosts and customers.
package remote

import (
	"bufio"
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/presigned"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Peer runs the side of a transfer that has the files. On a host that is the task, so its output isn't trusted.
type Peer func(ctx context.Context, in io.Reader, out io.Writer) error

// Volume is one volume in the bucket. It isn't safe for concurrent use.
type Volume struct {
	Name string
	// Step calls a server.
	Step        func(context.Context, *joulev1.VolumeStep) (*joulev1.VolumeStepResult, error)
	Link        presigned.Link
	MemoryBytes int64
	Moved       func(bytes int)  // is told of each object or range that has been sent or received
	ResumeFile  string           // lists what Put has sent, so that it can go on after an interruption; may be ""
	IsOutage    func(error) bool // reports whether an error of Step is temporary; may be nil
	// Share fills data with a named range, and calls download unless another reader has done so. It may be nil.
	Share func(ctx context.Context, name string, data []byte, download func() error) error

	Head    *joulev1.VolumeSnapshot // the one that was chosen, or the newest; nil: the volume is empty
	Base    *joulev1.VolumeSnapshot // whose packs the upload may reuse
	upload  uint64                  // 0: none has begun
	packs   []volume.Pack           // of the manifest that was last read or written
	listed  string                  // the name of that manifest
	sent    map[volume.Object]bool  // the upload's large objects, which another try needn't send again
	sentLog *os.File                // ResumeFile; nil: there is none, or another put has it

	CanCompress  bool // the upload may use the format that release 0.6 can't read
	CanCommitAll bool // the server that began the upload can
}

func (v *Volume) step(ctx context.Context, step *joulev1.VolumeStep) (*joulev1.VolumeStepResult, error) {
	step.Volume, step.SendsSignedHeaders = v.Name, true
	result, err := v.Step(ctx, step)
	if err != nil {
		isOutage := ctx.Err() != nil || v.IsOutage != nil && v.IsOutage(err)
		if !isOutage {
			err = refusal{err}
		}
		return nil, presigned.Final(err)
	}
	return result, nil
}

// Choose sets Head to a snapshot, or with 0 to the newest.
func (v *Volume) Choose(ctx context.Context, snapshot uint64) error {
	result, err := v.step(ctx, &joulev1.VolumeStep{Action: joulev1.VolumeAction_VOLUME_ACTION_READ, Snapshot: snapshot})
	v.Head = result.GetSnapshot()
	return err
}

// BeginFetch is Choose for a download that may fail. A run's results don't expire until Choose has followed (rule V2).
func (v *Volume) BeginFetch(ctx context.Context, snapshot uint64) error {
	result, err := v.step(ctx, &joulev1.VolumeStep{Action: joulev1.VolumeAction_VOLUME_ACTION_READ, Snapshot: snapshot, Tentative: true})
	v.Head = result.GetSnapshot()
	return err
}

// Begin begins an upload, and sets Head and Base. It waits for a writer that is saving its last snapshot.
func (v *Volume) Begin(ctx context.Context) error {
	for {
		result, err := v.step(ctx, &joulev1.VolumeStep{Action: joulev1.VolumeAction_VOLUME_ACTION_WRITE})
		if err != nil {
			return err
		}
		if !result.Wait {
			v.Head, v.Base, v.upload, v.sent = result.Snapshot, result.Base, result.Upload, map[volume.Object]bool{}
			v.CanCommitAll, v.CanCompress = result.CanCommitAll, result.CanCompress
			return nil
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// HasBegun reports whether an upload has begun, and hasn't ended.
func (v *Volume) HasBegun() bool { return v.upload != 0 }

// Close drops an upload that has begun, and lets another task write.
func (v *Volume) Close(ctx context.Context) error {
	_, err := v.step(ctx, &joulev1.VolumeStep{Action: joulev1.VolumeAction_VOLUME_ACTION_CLOSE, Upload: v.upload})
	v.upload = 0
	return err
}

// Promote makes salvaged snapshots of any of a task's volumes the newest.
func (v *Volume) Promote(ctx context.Context, snapshots []uint64) error {
	if v.HasBegun() && !v.CanCommitAll { // the servers were rolled back to release 0.6
		return nil
	}
	_, err := v.step(ctx, &joulev1.VolumeStep{Action: joulev1.VolumeAction_VOLUME_ACTION_PROMOTE, Snapshots: snapshots})
	return err
}

// client returns one that works until ctx ends.
func (v *Volume) client(ctx context.Context) *presigned.Client {
	return presigned.NewClient(ctx, v.Link, func(ctx context.Context, requests []*joulev1.BucketRequest) (*joulev1.SignBucketRequestsResponse, error) {
		result, err := v.step(ctx, &joulev1.VolumeStep{Action: joulev1.VolumeAction_VOLUME_ACTION_SIGN, Requests: requests})
		return result.GetSigned(), err
	})
}

func get(ctx context.Context, c *presigned.Client, o volume.Object, offset uint32, data []byte) error {
	return c.Do(ctx, presigned.Call{
		Request: &joulev1.BucketRequest{Operation: joulev1.BucketOperation_BUCKET_OPERATION_GET, Name: o.String()},
		Header:  http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", offset, int(offset)+len(data)-1)}},
		Receive: func(resp *http.Response, _ string) error {
			_, err := io.ReadFull(resp.Body, data) // the receiver checks it
			return err
		}})
}

func put(ctx context.Context, c *presigned.Client, o volume.Object, data []byte) error {
	err := c.Do(ctx, presigned.Call{
		Request: &joulev1.BucketRequest{Operation: joulev1.BucketOperation_BUCKET_OPERATION_PUT, Name: o.String()},
		Header:  http.Header{"Content-Md5": {base64.StdEncoding.EncodeToString(o.MD5[:])}},
		Body:    data, Receive: func(*http.Response, string) error { return nil }})
	return bucket.ExplainWrite(err)
}

// Manifest downloads a snapshot's manifest. That of nil is empty.
func (v *Volume) Manifest(ctx context.Context, snapshot *joulev1.VolumeSnapshot) ([]byte, error) {
	if snapshot == nil {
		return new(volume.Manifest).Encode(false), nil
	}
	o, err := volume.ParseObject(snapshot.Manifest)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stored := make([]byte, o.Size)
	if err := get(ctx, v.client(ctx), o, 0, stored); err != nil {
		return nil, err
	}
	if md5.Sum(stored) != o.MD5 {
		return nil, fmt.Errorf("%w: its manifest doesn't match its hash", volume.ErrDamaged)
	}
	return stored, v.remember(o, stored)
}

// remember keeps a manifest's packs, for an upload that has it as its base.
func (v *Volume) remember(o volume.Object, manifest []byte) error {
	summary, err := volume.ReadSummary(bytes.NewReader(manifest))
	if err == nil {
		v.packs, v.listed = summary.Packs, o.String()
	}
	return err
}

// converse runs a peer beside talk, which writes its input and reads its output. It returns the first error.
func converse(ctx context.Context, peer Peer, talk func(ctx context.Context, in io.Writer, out io.Reader) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	peerIn, in := io.Pipe()
	out, peerOut := io.Pipe()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := peer(ctx, peerIn, peerOut); err != nil {
			cancel(err)
		}
		_, _ = peerIn.Close(), peerOut.Close() // always nil
	}()
	if err := talk(ctx, in, bufio.NewReader(out)); err != nil {
		cancel(err)
	}
	_, _ = in.Close(), out.Close()
	<-ended
	return context.Cause(ctx)
}

// Download gives Head to a peer that calls volume.Copy's Restore.
func (v *Volume) Download(ctx context.Context, peer Peer) error {
	manifest, err := v.Manifest(ctx, v.Head)
	if err != nil {
		return err
	}
	return converse(ctx, peer, func(ctx context.Context, in io.Writer, out io.Reader) error {
		if err := v.writeManifest(ctx, manifest, in); err != nil {
			return err
		}
		c := v.client(ctx)
		return presigned.InParallel(ctx, v.MemoryBytes, func(p *presigned.Pipeline) error { return v.addRanges(p, c, in, out) })
	})
}

// writeManifest writes the input of volume.ReadRestoreRequest.
func (v *Volume) writeManifest(ctx context.Context, manifest []byte, in io.Writer) error {
	ranges, err := volume.RangesOfParts(manifest)
	if err != nil {
		return err
	}
	if _, err := in.Write(volume.RestoreRequest(manifest)); err != nil {
		return err
	}
	c := v.client(ctx)
	return presigned.InParallel(ctx, v.MemoryBytes, func(p *presigned.Pipeline) error {
		for _, r := range ranges {
			if err := v.addRange(p, c, r, in, func(int) {}); err != nil {
				return err
			}
		}
		return nil
	})
}

func (v *Volume) addRanges(p *presigned.Pipeline, c *presigned.Client, in io.Writer, out io.Reader) error {
	for total := uint64(0); ; {
		var r volume.Range
		if err := binary.Read(out, binary.BigEndian, &r); err != nil || r.Length == 0 {
			return err
		}
		total += uint64(r.Length)
		if !r.IsValid() || total > v.Head.GetBytes() {
			return presigned.Finalf("the task asks for more than the snapshot has")
		}
		if err := v.addRange(p, c, r, in, v.Moved); err != nil {
			return err
		}
	}
}

func (v *Volume) addRange(p *presigned.Pipeline, c *presigned.Client, r volume.Range, in io.Writer, moved func(bytes int)) error {
	data, err := p.Buffer(int64(r.Length))
	if err != nil {
		return err
	}
	download := func() error { return get(p.Ctx, c, r.Pack, r.Offset, data) }
	fill := download
	if v.Share != nil {
		fill = func() error { return v.Share(p.Ctx, fmt.Sprint(r), data, download) }
	}
	p.Add(data, fill, func() error {
		moved(len(data))
		_, err := in.Write(data)
		return err
	})
	return nil
}

// Put makes a snapshot of the customer's own directory.
func (v *Volume) Put(ctx context.Context, c *volume.Copy) error {
	if err := v.Begin(ctx); err != nil {
		return err
	}
	v.sentLog, _ = volume.OpenLocked(v.ResumeFile, os.O_RDWR|os.O_CREATE|os.O_APPEND) // a put works without it
	if v.sentLog != nil {
		defer func() { _ = v.sentLog.Close() }()
		if err := v.resume(ctx); err != nil {
			return err
		}
	}
	renewing, stopRenewing := context.WithCancel(ctx)
	go v.renew(renewing, v.upload, v.Base.GetId())
	upload := v.upload
	err := v.putChanges(ctx, c)
	stopRenewing()
	if isRefusal(err) { // a refused commit leaves the upload open
		v.upload = upload
	}
	isInterrupted := err != nil && !isRefusal(err)
	if v.sentLog != nil && !isInterrupted { // a commit that was refused may lack one of those objects
		_ = v.sentLog.Truncate(0)
	}
	canResume := isInterrupted && v.sentLog != nil && len(v.sent) > 0
	if v.HasBegun() && !canResume {
		const closeTimeout = 5 * time.Second
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
		defer cancel()
		_ = v.Close(closing) // the servers drop an idle upload by themselves
	}
	return err
}

// renew keeps an upload and its base from expiring until ctx ends. Reading unchanged files makes no other step.
func (v *Volume) renew(ctx context.Context, upload, base uint64) {
	const every = 10 * time.Minute
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(every):
		}
		// If the upload has ended, the transfer's next step says so.
		_, _ = v.step(ctx, &joulev1.VolumeStep{Action: joulev1.VolumeAction_VOLUME_ACTION_SIGN, Upload: upload, Snapshot: base})
	}
}

// Files downloads a snapshot's manifest with its parts, and decodes it.
func (v *Volume) Files(ctx context.Context, snapshot *joulev1.VolumeSnapshot) (*volume.Manifest, error) {
	stored, err := v.Manifest(ctx, snapshot)
	if err != nil {
		return nil, err
	}
	var request bytes.Buffer
	if err := v.writeManifest(ctx, stored, &request); err != nil {
		return nil, err
	}
	return volume.ReadRestoreRequest(&request)
}

func (v *Volume) putChanges(ctx context.Context, c *volume.Copy) error {
	base, err := v.Files(ctx, v.Base)
	if err != nil {
		return err
	}
	c.IsPlain = !v.CanCompress
	c.Trust(base) // a customer's base is never a host's snapshot
	return v.Upload(ctx, func(_ context.Context, in io.Reader, out io.Writer) error {
		upload, err := c.BeginUpload(in, out)
		if err == nil {
			_, err = upload.Finish()
		}
		return err
	})
}

// Get restores Head in a directory of the customer's machine, and returns the links that it refused to make.
func (v *Volume) Get(ctx context.Context, c *volume.Copy) (refused []string, _ error) {
	err := v.Download(ctx, func(_ context.Context, in io.Reader, out io.Writer) error {
		m, err := volume.ReadRestoreRequest(in)
		if err != nil {
			return err
		}
		restored, err := c.Restore(m, in, out)
		refused = restored.Refused
		return err
	})
	return refused, err
}
