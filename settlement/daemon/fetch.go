package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/settlement/backup/schedule"
)

// FetchBackup returns the path of a backup's file. bucket.URL is a file, a directory, a bucket, or an object
// in a bucket. Of several backups it takes the newest. It downloads into dir.
func FetchBackup(ctx context.Context, bucket S3Config, dir string) (string, error) {
	source := bucket.URL
	if !strings.Contains(source, "://") {
		info, err := os.Stat(source)
		if err != nil || !info.IsDir() {
			return source, err
		}
		name, err := schedule.Newest(ctx, schedule.Dir{Path: source})
		return filepath.Join(source, name), err
	}

	name := ""
	if strings.HasSuffix(source, ".backup") {
		bucket.URL, name = path.Split(source)
	}
	var errs []error
	store := bucket.store("backup", func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) })
	err := errors.Join(errs...)
	if err == nil && name == "" {
		name, err = schedule.Newest(ctx, store)
	}
	if err != nil {
		return "", err
	}
	object, err := store.Open(ctx, name)
	if err != nil {
		return "", err
	}
	defer func() { _ = object.Close() }()
	file := filepath.Join(dir, filepath.Base(name))
	return file, atomicfile.Fill(file, func(f *os.File) error {
		_, err := io.Copy(f, object)
		return err
	})
}
