// Package release says which release a program is of.
package release

import "runtime/debug"

// number is the release's number, and this line is the only place that states it.
// The Makefile reads it from here. `make VERSION=1.2.3` has the linker set another.
var number = "0.8.0"

// Version returns this program's version, a semantic one: the release and the
// commit it was built from, "1.2.3+0123456789ab", with ".changed" after it if
// there were uncommitted changes. Without Go's word on the commit it is the
// release alone.
func Version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return number
	}
	return version(info)
}

func version(info *debug.BuildInfo) string {
	const shown = 12 // of a commit's hash
	var commit, changed string
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			commit = s.Value[:min(len(s.Value), shown)]
		case s.Key == "vcs.modified" && s.Value == "true":
			changed = ".changed"
		}
	}
	if commit == "" {
		return number
	}
	return number + "+" + commit + changed
}
