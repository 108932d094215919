// Package reload keeps tokens, certificates and authorities up to date with the
// files that they come from, so that people can rotate them under a running program.
package reload

import (
	"crypto/sha256"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/textfile"
)

// compareEvery is how often Get compares the files' contents. A copy that keeps
// size and time, as `cp -p` can make, is only noticed that way.
const compareEvery = time.Second

// Value is what a function makes of some files. It is safe for concurrent use.
type Value[T any] struct {
	load  func() (T, error)
	paths []string

	mu       sync.Mutex
	value    T
	sum      [sha256.Size]byte // of the contents that value was made of
	infos    []os.FileInfo     // of the paths at the last comparison; nil for a missing file
	compared time.Time
}

// New calls load, which reads the files at paths. Empty paths are left out. If a
// path is a pipe, load is never called again, because a pipe can be read only once.
func New[T any](load func() (T, error), paths ...string) (*Value[T], error) {
	v := &Value[T]{load: load, paths: slices.DeleteFunc(slices.Clone(paths), func(p string) bool { return p == "" })}
	v.infos = v.stat()
	if slices.ContainsFunc(v.infos, isSpecial) {
		v.paths, v.infos = nil, nil
	}
	v.sum, v.compared = v.hash(), time.Now()
	var err error
	if v.value, err = load(); err != nil {
		return nil, err
	}
	return v, nil
}

// Get returns the value, and loads it first if a file has changed. While load
// fails, as with a half-written file, Get returns the last good value.
func (v *Value[T]) Get() T {
	v.mu.Lock()
	defer v.mu.Unlock()
	infos := v.stat()
	if slices.ContainsFunc(infos, isSpecial) || slices.EqualFunc(infos, v.infos, looksSame) && time.Since(v.compared) < compareEvery {
		return v.value
	}
	v.infos, v.compared = infos, time.Now()
	if sum := v.hash(); sum != v.sum {
		if value, err := v.load(); err == nil {
			v.value, v.sum = value, sum
		}
	}
	return v.value
}

func (v *Value[T]) stat() []os.FileInfo {
	infos := make([]os.FileInfo, len(v.paths))
	for i, path := range v.paths {
		infos[i], _ = os.Stat(path)
	}
	return infos
}

func (v *Value[T]) hash() (sum [sha256.Size]byte) {
	for _, path := range v.paths {
		content, _ := textfile.ReadBytes(path, textfile.BytesMax) // load reports a file that can't be read
		sum = sha256.Sum256(append(content, sum[:]...))
	}
	return sum
}

func isSpecial(info os.FileInfo) bool { return info != nil && !info.Mode().IsRegular() }

func looksSame(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.Mode() == b.Mode() && a.ModTime().Equal(b.ModTime())
}
