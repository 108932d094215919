// Package release says which release a program is of.
package release

import "runtime/debug"

// number is the release's; `make VERSION=0.7.0` has the linker set it.
var number = "0.6.0"

// Version returns this program's version, a semantic one: the release and the
// commit it was built from, "0.6.0+0123456789ab", with ".changed" after it if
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
