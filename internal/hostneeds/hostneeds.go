// Package hostneeds has what `joule doctor` and the settlement servers must judge alike about a host.
package hostneeds

import (
	"regexp"
	"slices"
	"strconv"
)

// RefusedByNomad is the summary of a host's condition while Nomad's client_introduction keeps it out.
const RefusedByNomad = "refused by Nomad"

// StrictIntroduction is the code of the alert about that setting.
const StrictIntroduction = "nomad_client_introduction"

// PackagedRunc is where the packages of a host install runc.
const PackagedRunc = "/usr/lib/joule/runc"

// SupportedRunc lists the releases of runcFixes for people.
const SupportedRunc = "1.4.5, 1.5.4, 1.6.1"

// runcFixes has the latest security release of each branch that runc's makers support, oldest first.
// Update it from runc's CHANGELOG.md and RELEASES.md, together with tools/runc.
var runcFixes = [][]int{{1, 4, 5}, {1, 5, 4}, {1, 6, 1}}

// Distributions add suffixes, as in "1.1.5+ds1". Only "rc" makes a version older than its numbers say.
var runcVersion = regexp.MustCompile(`^v?(\d{1,4})\.(\d{1,4})\.(\d{1,4})([-~]rc)?`)

// OutdatedRunc returns the numbers of a runc version that lacks security fixes. It returns "" for a
// current version, and for text that is no version.
func OutdatedRunc(version string) string {
	match := runcVersion.FindStringSubmatch(version)
	if match == nil {
		return ""
	}
	has := make([]int, 3)
	for i := range has {
		has[i], _ = strconv.Atoi(match[i+1]) // the pattern allows only digits
	}
	isCandidate := match[4] != ""
	for _, fixed := range runcFixes {
		if slices.Compare(has[:2], fixed[:2]) > 0 {
			continue
		}
		order := slices.Compare(has, fixed)
		if order < 0 || order == 0 && isCandidate {
			return match[0]
		}
		break
	}
	return ""
}
