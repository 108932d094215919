package bench

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"os"
	"path/filepath"

	"github.com/joulecloud/joule/tools/bench/growth"
)

// reads measures what reads cost while the history grows, as `joule-bench growth` and
// `make bench-growth` do.
func reads(ctx context.Context, args []string, out, errw io.Writer) (err error) {
	cfg := growth.Default()
	fs := flag.NewFlagSet("joule-bench growth", flag.ContinueOnError)
	fs.SetOutput(errw)
	fs.IntVar(&cfg.Leases, "leases", cfg.Leases, "leases of the shortest history; the others have 10 and 100 times as many")
	fs.Int64Var(&cfg.Segment, "segment", cfg.Segment, "bytes of a journal file")
	fs.DurationVar(&cfg.Each, "each", cfg.Each, "length of one measurement")
	path := fs.String("out", "build/bench-growth.json", "where the report goes")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if cfg.Leases < 200 || cfg.Leases > 1_000_000 || cfg.Segment < 4096 {
		return errors.New("want -leases from 200 to 1000000, and -segment from 4096 on")
	}
	if cfg.Dir, err = os.MkdirTemp("", "joule-growth-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(cfg.Dir)) }()
	r, err := growth.Run(ctx, cfg)
	if err != nil {
		return err
	}
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(*path), 0o755); err != nil {
		return err
	}
	return errors.Join(r.Table(out), os.WriteFile(*path, append(text, '\n'), 0o644))
}
