package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/backup/schedule"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/node"
)

// HistoryConfig is the history block of server.hcl: where old journal files move, and when.
type HistoryConfig struct {
	Keep string    `hcl:"keep,optional"` // 90d
	Dir  string    `hcl:"dir,optional"`  // or S3
	S3   *S3Config `hcl:"s3,block"`
}

const keepDaysMax = 36500

// history returns how the node stores its journal, or every fault of the block.
func (c *Config) history() (node.History, error) {
	var h node.History
	b := c.History
	if b == nil {
		return h, nil
	}
	var errs []error
	fault := func(format string, args ...any) { errs = append(errs, fmt.Errorf("history."+format, args...)) }
	if b.Keep != "forever" {
		number, inDays := strings.CutSuffix(cmp.Or(b.Keep, "90d"), "d")
		days, err := strconv.Atoi(number)
		if err != nil || !inDays || days < 1 || days > keepDaysMax {
			fault(`keep: want days from "1d" to "%dd", or "forever", got %q`, keepDaysMax, b.Keep)
		}
		h.Keep = time.Duration(days) * 24 * time.Hour
	}
	switch inData, _ := filepath.Rel(c.DataDir, b.Dir); {
	case (b.Dir == "") == (b.S3 == nil):
		fault("dir: want either a directory or an s3 block, got %q", b.Dir)
	case b.S3 != nil:
		bucket := b.S3.store("history", fault)
		bucket.ContentType, h.Archive = "application/zstd", bucket
	case !filepath.IsAbs(b.Dir) || filepath.IsLocal(inData):
		fault("dir: want an absolute path outside data_dir, got %q", b.Dir)
	default: // no Server: names may repeat, and two writers must never share a file
		h.Archive = schedule.Dir{Path: b.Dir, Memory: filepath.Join(c.DataDir, "history-dir")}
	}
	if c.tuneHistory != nil {
		c.tuneHistory(&h)
	}
	return h, errors.Join(errs...)
}

// checkFiles looks at the directory or the key. A server starts without them.
func (b *HistoryConfig) checkFiles() error {
	if b == nil {
		return nil
	}
	return checkStore("history", b.Dir, b.S3)
}

// OpenArchive returns the archive in a directory, or the one that a server.hcl names.
func OpenArchive(path string) (journal.Archive, error) {
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if info.IsDir() {
		return schedule.Dir{Path: path}, nil
	}
	cfg, err := Load(path)
	if err != nil {
		return nil, err
	}
	if cfg.History == nil {
		return nil, fmt.Errorf("%s has no history block", path)
	}
	h, err := cfg.history()
	return h.Archive, err
}
