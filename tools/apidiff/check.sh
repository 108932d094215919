#!/usr/bin/env bash
# check.sh APIDIFF RELEASE fails if an exported identifier outside tools/ has changed incompatibly since RELEASE.
set -euo pipefail
apidiff=$1 release=$2
if ! git cat-file -e "$release^{commit}" 2>/dev/null; then
	echo "skipped: this checkout lacks the commit $release" >&2
	exit 0
fi
module=$(go list -m)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/source"
git archive "$release" | tar -x -C "$work/source"
(cd "$work/source" && "$apidiff" -m -w "$work/released" "$module" 2>"$work/log") || { cat "$work/log" >&2; exit 1; }
"$apidiff" -m -incompatible "$work/released" "$module" >"$work/changes" 2>"$work/log" || { cat "$work/log" >&2; exit 1; }

# The types of cli/command are aliases of those in cli/internal/frame. apidiff takes such an alias for
# a change, so it compares the released types with that package instead.
(cd "$work/source" && "$apidiff" -w "$work/command" "$module/cli/command")
"$apidiff" -incompatible "$work/command" "$module/cli/internal/frame" | sed 's|^- |- frame.|' >>"$work/changes"

exempt=(
	-e '^Ignoring internal package'
	-e "^- (\\./|package $module/)tools/"
	# New procedures in generated interfaces, and in the CLI's interface that embeds one.
	-e '^- \./settlement/api/.*(Client|Handler)\.\w+: added$'
	-e '^- frame\..*Client\.\w+: added$'
	# The aliases, the functions that take one, and the functions that stay in cli/command.
	-e "^- \\./cli/command\\.(\\w+): changed from \\1 to $module/cli/internal/frame\\.\\1$"
	-e '^- \./cli/command\.(App|Main|Run): changed from (.+) to \2$'
	-e '^- frame\.(App|Main|Run|WriteBill): removed$'
	# Constants that count kinds or versions.
	-e '^- \S+(Count|Kinds|KindLast|node\.Commands|Version|VersionMax): value changed'
)
if grep -vE "${exempt[@]}" "$work/changes"; then
	echo "these changes break programs that were written for $release" >&2
	exit 1
fi
