package image

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/nofollow"
)

// insideOwned reports for each bind whether its source lies below that of a bind with Own
// set.
func insideOwned(binds []Bind) []bool {
	out := make([]bool, len(binds))
	for i, b := range binds {
		out[i] = slices.ContainsFunc(binds, func(o Bind) bool { return o.Own && strings.HasPrefix(b.Source, o.Source+"/") })
	}
	return out
}

// pinSources opens the bind sources that a task could swap, and replaces their paths by
// /proc/self/fd paths, which are valid until release.
func pinSources(binds []Bind) (out []Bind, release func(), err error) {
	var files []*os.File
	release = func() {
		for _, f := range files {
			_ = f.Close() // only a path
		}
	}
	out = slices.Clone(binds)
	for i, b := range out {
		if b.Below == "" {
			continue
		}
		f, err := nofollow.Open(b.Below, b.Source, unix.O_PATH)
		if err != nil {
			release()
			return nil, nil, err
		}
		files = append(files, f)
		out[i].Source = fmt.Sprintf("/proc/self/fd/%d", f.Fd())
	}
	return out, release, nil
}
