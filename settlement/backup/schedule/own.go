package schedule

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/backup"
)

// stored is a backup in a Store.
type stored struct {
	name   string
	made   time.Time
	tagged bool // its name has this server's tag
	unsure bool // it has that tag, but the journal's block can't be read to compare
	*backup.Meta
}

func (s *Schedule) name(at time.Time) string {
	prefix := "joule-" + s.Server + "-"
	if s.Tag != "" {
		prefix += s.Tag + "-"
	}
	return prefix + at.UTC().Format(nameLayout)
}

// own returns this server's backups, newest first, with those of its predecessors of the same name. It leaves
// out those from the future, which a wrong clock has named. With an error, it returns those that it could read.
func (s *Schedule) own(ctx context.Context) (own []stored, faults error) {
	names, err := s.Store.List(ctx)
	if err != nil {
		return nil, err
	}
	pattern := regexp.MustCompile(`^joule-` + regexp.QuoteMeta(s.Server) + `-(?:([0-9a-f]{8})-)?([^-]+)$`)
	for _, name := range names {
		parts := pattern.FindStringSubmatch(name)
		if parts == nil {
			continue
		}
		made, err := time.Parse(nameLayout, parts[2])
		if err != nil || made.After(time.Now()) {
			continue
		}
		tagged := parts[1] == s.Tag
		meta, err := s.readIfOwn(ctx, name, tagged)
		if err != nil && tagged { // another region may be deleting its file
			faults = errors.Join(faults, fmt.Errorf("%s: %w", name, err))
		}
		if meta != nil {
			own = append(own, stored{name: name, made: made, tagged: tagged, unsure: err != nil, Meta: meta})
		}
	}
	slices.SortFunc(own, func(a, b stored) int { return b.made.Compare(a.made) })
	return own, faults
}

// readIfOwn returns nil for a backup of another region, or of a history that a restore has abandoned.
// All empty ledgers are alike, so such a backup is the server's only if it has the server's tag. So is one
// whose block can't be read, as when the archive is lost; it comes with the error.
func (s *Schedule) readIfOwn(ctx context.Context, name string, tagged bool) (*backup.Meta, error) {
	meta, err := s.read(ctx, name, backup.Inspect)
	if err != nil {
		return nil, err
	}
	isOwn := tagged
	if meta.Block > 0 && s.InHistory != nil {
		isOwn, err = s.InHistory(meta.Block, meta.Digest)
	}
	if err != nil {
		isOwn = tagged
	}
	if !isOwn {
		return nil, err
	}
	return meta, err
}
