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
	"github.com/joulecloud/joule/settlement/provision"
)

// FetchBackup returns the path of a backup's file. bucket.URL is a file, a directory, a bucket, or an object
// in a bucket. Of several backups it takes the newest. It downloads into dir.
func FetchBackup(ctx context.Context, bucket S3Config, dir string) (string, error) {
	return FetchBackupOf(ctx, bucket, dir, "")
}

// FetchBackupOf is FetchBackup for the region that has a recovery key, or with "" for any.
func FetchBackupOf(ctx context.Context, bucket S3Config, dir, recoveryKey string) (string, error) {
	opens := func(settings []byte) bool {
		_, err := provision.OpenSettings(settings, recoveryKey)
		return recoveryKey == "" || !errors.Is(err, provision.ErrWrongKey)
	}
	source := bucket.URL
	if !strings.Contains(source, "://") {
		info, err := os.Stat(source)
		if err != nil || !info.IsDir() {
			return source, err
		}
		name, err := schedule.NewestOf(ctx, schedule.Dir{Path: source}, opens)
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
		name, err = schedule.NewestOf(ctx, store, opens)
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
