package cashier

import (
	"errors"
	"fmt"
	"time"

	bolterrors "go.etcd.io/bbolt/errors"
)

const (
	unfinished Table[time.Time] = "comparisons under way" // when each began, by provider

	resumeWithin      = 7 * 24 * time.Hour // after that a provider may no longer know its cursor
	saveProgressEvery = time.Second
)

// Page is a part of a provider's list.
type Page[T any] struct {
	Rows   []T
	Cursor string // after which the next page begins
	Last   bool
}

func pagesTable(provider string) string { return "pages: " + provider }

// ReadPages reads a list for a comparison. It stores its progress, so after an error or a restart the next
// try goes on at the last cursor. The first cursor is "".
func ReadPages[T any](d *Desk, list string, read func(cursor string) (Page[T], error)) ([]T, error) {
	pages := Table[Page[T]](pagesTable(d.provider.Name()))
	var all []T
	var unsaved Page[T]
	var saved int
	err := d.Store.Do(func(tx *Tx) {
		for ; ; saved++ {
			page, ok := pages.Get(tx, fmt.Sprint(list, " ", saved))
			if !ok {
				return
			}
			all = append(all, page.Rows...)
			unsaved.Cursor = page.Cursor
		}
	})
	savedAt, savedCursor := time.Now(), unsaved.Cursor
	for last := false; err == nil && !last; {
		var page Page[T]
		page, err = read(unsaved.Cursor)
		if err == nil {
			all = append(all, page.Rows...)
			unsaved.Rows = append(unsaved.Rows, page.Rows...)
			unsaved.Cursor, last = page.Cursor, page.Last
		}
		if unsaved.Cursor != savedCursor && (err != nil || last || time.Since(savedAt) > saveProgressEvery) {
			saveErr := d.Store.Do(func(tx *Tx) { pages.Put(tx, fmt.Sprint(list, " ", saved), unsaved) })
			err = errors.Join(err, saveErr)
			saved++
			savedAt, savedCursor, unsaved.Rows = time.Now(), unsaved.Cursor, nil
		}
	}
	return all, err
}

// beginComparison returns when the comparison began that is to be resumed; zero for a new one.
func (d *Desk) beginComparison(tx *Tx) time.Time {
	began, _ := unfinished.Get(tx, d.provider.Name())
	hasPages := tx.bolt.Bucket([]byte(pagesTable(d.provider.Name()))) != nil
	if hasPages && time.Since(began) < resumeWithin {
		return began
	}
	d.endComparison(tx)
	unfinished.Put(tx, d.provider.Name(), time.Now())
	return time.Time{}
}

func (d *Desk) endComparison(tx *Tx) {
	unfinished.Delete(tx, d.provider.Name())
	err := tx.bolt.DeleteBucket([]byte(pagesTable(d.provider.Name())))
	if !errors.Is(err, bolterrors.ErrBucketNotFound) {
		tx.written = true
		tx.Fail(err)
	}
}
