package remote

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/joulecloud/joule/internal/presigned"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// outcomeBytesMax has room for the longest path.
const outcomeBytesMax = 32 << 10

// sending is one volume's part of a peer's stream.
type sending struct {
	*Volume
	client     *presigned.Client
	sentBefore map[volume.Object]bool
	manifest   string // the name of the new one; "": the files haven't changed
}

// Saved is the result of UploadAll.
type Saved struct {
	volume.Outcome
	Snapshots map[string]*joulev1.VolumeSnapshot // the new ones, by their volumes' names
}

// Upload makes a snapshot of what a peer sends with volume.Upload, and sets Head. If the peer sends nothing, or
// Head's files, there is no new snapshot. The upload then stays open, as it does if the peer fails.
func (v *Volume) Upload(ctx context.Context, peer Peer) error {
	_, err := UploadAll(ctx, []*Volume{v}, func(ctx context.Context, in io.Reader, out io.Writer) error {
		if err := peer(ctx, in, out); err != nil {
			return err
		}
		return volume.Outcome{}.Write(out)
	}, nil)
	return err
}

// Sequel reads what a peer sends after its volume.Outcome, once the snapshots are committed.
type Sequel func(saved Saved, out io.Reader) error

// UploadAll is Upload for a peer that sends several volumes, and then a volume.Outcome. Their snapshots are committed as
// one. With a sequel they are salvaged, and wait for Promote. Servers of release 0.6 commit them in the given order
// instead, and keep no salvaged ones.
func UploadAll(ctx context.Context, volumes []*Volume, peer Peer, sequel Sequel) (saved Saved, _ error) {
	var request []byte
	for _, v := range volumes {
		if err := v.listBase(ctx); err != nil {
			return saved, err
		}
		request = append(request, volume.UploadRequest(v.upload, v.packs)...)
	}
	err := converse(ctx, peer, func(ctx context.Context, in io.Writer, out io.Reader) error {
		if _, err := in.Write(request); err != nil {
			return err
		}
		stream := bufio.NewReaderSize(out, outcomeBytesMax)
		changed, err := saved.send(ctx, volumes, stream)
		if err != nil {
			return err
		}
		awaitsPromotion := sequel != nil && volumes[0].CanCommitAll
		err = saved.add(ctx, changed, saved.IsSalvaged || awaitsPromotion)
		if err != nil || sequel == nil || saved.Skipped != "" {
			return err
		}
		return sequel(saved, stream)
	})
	return saved, err
}

// send uploads a stream's objects, reads its Outcome, and returns the volumes that have a new manifest.
func (saved *Saved) send(ctx context.Context, volumes []*Volume, stream *bufio.Reader) ([]*sending, error) {
	var parts []*sending
	for _, v := range volumes {
		parts = append(parts, &sending{Volume: v, client: v.client(ctx), sentBefore: maps.Clone(v.sent)})
	}
	err := presigned.InParallel(ctx, volumes[0].MemoryBytes, func(p *presigned.Pipeline) error {
		if err := addObjects(p, parts, stream); err != nil {
			return err
		}
		line, err := stream.ReadSlice('\n')
		if err != nil {
			return err
		}
		return json.Unmarshal(line, &saved.Outcome)
	})
	return slices.DeleteFunc(parts, func(s *sending) bool { return s.manifest == "" }), err
}

// add commits the parts, which ends their uploads.
func (saved *Saved) add(ctx context.Context, parts []*sending, isSalvaged bool) error {
	if len(parts) == 0 {
		return nil
	}
	snapshots, err := commit(ctx, parts, isSalvaged)
	saved.Snapshots = map[string]*joulev1.VolumeSnapshot{}
	for i, s := range parts {
		s.upload = 0
		if err != nil {
			continue
		}
		saved.Snapshots[s.Name] = snapshots[i]
		if !isSalvaged {
			s.Head = snapshots[i]
		}
	}
	return err
}

// listBase makes sure that the remembered packs are those of Base.
func (v *Volume) listBase(ctx context.Context) (err error) {
	if v.Base == nil {
		v.packs, v.listed = nil, ""
	}
	if v.listed != v.Base.GetManifest() {
		_, err = v.Manifest(ctx, v.Base)
	}
	return err
}

// commit returns one snapshot for each part.
func commit(ctx context.Context, parts []*sending, isSalvaged bool) (snapshots []*joulev1.VolumeSnapshot, _ error) {
	all := &joulev1.VolumeStep{Action: joulev1.VolumeAction_VOLUME_ACTION_COMMIT_ALL, Salvaged: isSalvaged}
	for _, s := range parts {
		all.Commits = append(all.Commits, &joulev1.VolumeStep{Action: joulev1.VolumeAction_VOLUME_ACTION_COMMIT,
			Volume: s.Name, Upload: s.upload, Snapshot: s.Base.GetId(), Manifest: s.manifest})
	}
	if parts[0].CanCommitAll && (len(parts) > 1 || isSalvaged) {
		result, err := parts[0].step(ctx, all)
		if err == nil && len(result.Committed) != len(parts) {
			err = fmt.Errorf("the server has committed %d of %d snapshots", len(result.Committed), len(parts))
		}
		return result.GetCommitted(), err
	}
	if isSalvaged {
		return nil, errors.New("the servers are too old to keep the files that are newer than the checkpoint")
	}
	for i, s := range parts {
		result, err := s.step(ctx, all.Commits[i])
		if err != nil {
			return nil, err
		}
		snapshots = append(snapshots, result.Snapshot)
	}
	return snapshots, nil
}

// addObjects reads a stream up to its empty header. An object's upload says which volume it belongs to.
func addObjects(p *presigned.Pipeline, parts []*sending, out io.Reader) error {
	for {
		var h volume.ObjectHeader
		if err := binary.Read(out, binary.BigEndian, &h); err != nil {
			return fmt.Errorf("the snapshot broke off: %w", err)
		}
		if h == (volume.ObjectHeader{}) {
			return nil
		}
		i := slices.IndexFunc(parts, func(s *sending) bool { return s.upload == h.Upload && s.manifest == "" })
		if i < 0 || h.Size > volume.ManifestBytesMax || h.Size > volume.PackBytesMax && !h.IsManifest {
			return presigned.Finalf("the task sends an object of %d bytes for upload %d", h.Size, h.Upload)
		}
		if err := parts[i].addObject(p, h, out); err != nil {
			return err
		}
	}
}

func (s *sending) addObject(p *presigned.Pipeline, h volume.ObjectHeader, out io.Reader) error {
	head, _ := volume.ParseObject(s.Head.GetManifest()) // an empty volume has none
	if h.IsManifest && h.MD5 == head.MD5 || !h.IsManifest && s.sentBefore[h.Object] {
		_, err := io.CopyN(io.Discard, out, int64(h.Size))
		return err
	}
	data, err := p.Buffer(int64(h.Size))
	if err != nil {
		return err
	}
	if _, err := io.ReadFull(out, data); err != nil {
		return err
	}
	if h.IsManifest {
		s.manifest = h.String()
		if err := s.remember(h.Object, data); err != nil {
			return err
		}
	}
	p.Add(data, func() error { return put(p.Ctx, s.client, h.Object, data) }, func() error {
		if len(data) > volume.PackBytesMax/2 {
			s.markSent(h.Object)
		}
		s.Moved(len(data))
		return nil
	})
	return nil
}
