#!/usr/bin/env bash
# check.sh APIDIFF RELEASE fails if an exported identifier outside tools/ has changed incompatibly since RELEASE.
set -euo pipefail
apidiff=$1 release=$2
if ! git cat-file -e "$release^{commit}" 2>/dev/null; then
	echo "this checkout lacks the commit $release: git fetch --unshallow" >&2
	exit 1
fi
module=$(go list -m)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/source"
git archive "$release" | tar -x -C "$work/source"
(cd "$work/source" && "$apidiff" -m -w "$work/released" "$module" 2>"$work/log") || { cat "$work/log" >&2; exit 1; }
"$apidiff" -m -incompatible "$work/released" "$module" >"$work/changes" 2>"$work/log" || { cat "$work/log" >&2; exit 1; }

exempt=(
	-e '^Ignoring internal package'
	-e "^- (\\./|package $module/)tools/"
	# The API may gain procedures.
	-e '^- \./settlement/api/.*(Client|Handler)\.\w+: added$'
	# No other program can name a type of an internal package, so such a type may move.
	-e '^- \S+: changed from \S+/internal/\S+ to \S+/internal/\S+$'
	# The number of commands grows.
	-e '^- \./settlement/(ledger\.KindLast|node\.Commands): value changed'
)
if grep -vE "${exempt[@]}" "$work/changes"; then
	echo "these changes break programs that were written for $release" >&2
	exit 1
fi
