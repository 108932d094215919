package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/joulecloud/joule/settlement/backup"
)

// Newest returns the name of the backup with the longest history, among those of all servers. A server
// that was started empty after a disaster may have written a later one.
func Newest(ctx context.Context, store Store) (string, error) {
	names, err := store.List(ctx)
	if err != nil {
		return "", err
	}
	type found struct {
		name string
		*backup.Meta
	}
	var all []found
	for _, name := range names {
		if !strings.HasPrefix(name, "joule-") || !strings.HasSuffix(name, ".backup") {
			continue
		}
		meta, err := inspect(ctx, store, name)
		if err != nil {
			return "", fmt.Errorf("%s: %w; name the backup that you want", name, err)
		}
		all = append(all, found{name, meta})
	}
	if len(all) == 0 {
		return "", errors.New("it has no file named joule-*.backup")
	}
	slices.SortFunc(all, func(a, b found) int {
		return cmp.Or(cmp.Compare(b.Block, a.Block), strings.Compare(b.Created, a.Created))
	})
	whole := slices.IndexFunc(all, func(f found) bool { return f.NomadError == "" && f.SettingsError == "" })
	if whole > 0 {
		return "", fmt.Errorf("%s has the newest ledger, but lacks Nomad's state or the settings, which the older %s has: name the one that you want", all[0].name, all[whole].name)
	}
	return all[0].name, nil
}

func inspect(ctx context.Context, store Store, name string) (*backup.Meta, error) {
	r, err := store.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }()
	return backup.Inspect(r)
}
