package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/wire"
)

// Newest returns the name of the backup that has all that the others have, among those of all servers. If
// they are of different histories, the error names two of them.
func Newest(ctx context.Context, store Store) (string, error) {
	return NewestOf(ctx, store, func([]byte) bool { return true })
}

// NewestOf is Newest for one region. It passes over the backups whose encrypted settings opens refuses.
func NewestOf(ctx context.Context, store Store, opens func(settings []byte) bool) (string, error) {
	all, err := inspectAll(ctx, store)
	if err != nil {
		return "", err
	}
	c := chooser{store, opens}
	first, err := c.firstOfRegion(ctx, all)
	if err != nil {
		return "", err
	}
	if first < 0 {
		return "", errors.New("each backup there was made with another recovery key")
	}
	newest := all[first]
	older, rivals, err := c.split(ctx, newest, all[first+1:])
	if err != nil {
		return "", err
	}
	slices.SortFunc(rivals, func(a, b stored) int { return strings.Compare(b.Created, a.Created) })
	rival, err := c.firstOfRegion(ctx, rivals)
	if err != nil {
		return "", err
	}
	if rival >= 0 {
		return "", fmt.Errorf("it has backups of different histories, as after a return to an older backup, or of two regions: name the one that you want\n%s\n%s", newest.describe(), rivals[rival].describe())
	}
	if isWhole(newest.Meta) {
		return newest.name, nil
	}
	older = slices.DeleteFunc(older, func(f stored) bool { return !isWhole(f.Meta) })
	whole, err := c.firstOfRegion(ctx, older)
	if whole >= 0 {
		return "", fmt.Errorf("%s has the newest ledger, but lacks Nomad's state or the settings, which the older %s has: name the one that you want", newest.name, older[whole].name)
	}
	return newest.name, err
}

func (f stored) describe() string {
	return fmt.Sprintf("%s: %d blocks, made at %s by %s", f.name, f.Block, f.Created, cmp.Or(f.Address, f.Server))
}

// inspectAll returns the store's backups, the longest history first.
func inspectAll(ctx context.Context, store Store) (all []stored, _ error) {
	names, err := store.List(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if !strings.HasPrefix(name, "joule-") || !strings.HasSuffix(name, ".backup") {
			continue
		}
		meta, err := readWith(ctx, store, name, backup.Inspect)
		if err != nil {
			return nil, err
		}
		all = append(all, stored{name: name, Meta: meta})
	}
	if len(all) == 0 {
		return nil, errors.New("it has no file named joule-*.backup")
	}
	slices.SortFunc(all, func(a, b stored) int {
		return cmp.Or(cmp.Compare(b.Block, a.Block), strings.Compare(b.Created, a.Created))
	})
	return all, nil
}

type chooser struct {
	store Store
	opens func(settings []byte) bool
}

// firstOfRegion returns the index of the first backup that isn't known to be another region's, or -1.
func (c chooser) firstOfRegion(ctx context.Context, list []stored) (int, error) {
	for i, f := range list {
		settings, err := readWith(ctx, c.store, f.name, backup.ReadSettings)
		if err != nil {
			return -1, err
		}
		if settings == nil || c.opens(settings) {
			return i, nil
		}
	}
	return -1, nil
}

// split tells the backups that newest continues from those of other histories.
func (c chooser) split(ctx context.Context, newest stored, others []stored) (older, rivals []stored, _ error) {
	if len(others) == 0 {
		return nil, nil, nil
	}
	digests, err := readWith(ctx, c.store, newest.name, func(r io.Reader) (map[uint64]string, error) { return digestsAt(r, others) })
	if err != nil {
		return nil, nil, err
	}
	now := time.Now().UTC().Format(time.RFC3339)
	for _, f := range others {
		isLater := f.Created > newest.Created && f.Created <= now // a wrong clock may have dated it in the future
		wentBack := f.Server == newest.Server && isLater && f.Block < newest.Block
		// An empty ledger is no history: a server that was started after the disaster may have backed it up.
		if f.Block > 0 && (digests[f.Block] != f.Digest || wentBack) {
			rivals = append(rivals, f)
		} else {
			older = append(older, f)
		}
	}
	return older, rivals, nil
}

// digestsAt returns a backup's digests of the blocks at which others end.
func digestsAt(r io.Reader, others []stored) (map[uint64]string, error) {
	digests := map[uint64]string{}
	for _, f := range others {
		digests[f.Block] = ""
	}
	var seq uint64
	var blocks wire.BlockDecoder
	_, err := backup.Read(r, backup.Handler{Block: func(encoded []byte) error {
		seq++
		if _, wanted := digests[seq]; !wanted {
			return nil
		}
		b, err := blocks.Decode(encoded)
		if err == nil {
			digests[seq] = fmt.Sprintf("%x", b.Digest)
		}
		return err
	}})
	return digests, err
}

func readWith[T any](ctx context.Context, store Store, name string, read func(io.Reader) (T, error)) (result T, _ error) {
	r, err := store.Open(ctx, name)
	if err == nil {
		result, err = read(r)
		_ = r.Close()
	}
	if err != nil {
		return result, fmt.Errorf("%s: %w; name the backup that you want", name, err)
	}
	return result, nil
}
