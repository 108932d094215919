#!/usr/bin/env bash
# Runs `go test`, and then runs each failed test once more, alone.
#   gotest.sh 'PACKAGES' FLAGS...
# Many tests have real processes with real timeouts, which a busy machine can miss.
# docs/internals/development.md says which failures get no second run. RERUN=0 allows none.
set -uo pipefail

read -ra packages <<<"$1"
shift
go=${GO:-go}
most_reruns=8
# Load doesn't explain these, or they hide which tests have run.
final='^panic: |^fatal error: |WARNING: DATA RACE|not linearizable|\[(build|setup) failed\]$'

log=$(mktemp)
trap 'rm -f "$log"' EXIT
"$go" test "${packages[@]}" "$@" 2>&1 | tee "$log" && exit 0
if [ "${RERUN:-1}" = 0 ] || grep -aqE "$final" "$log"; then
	exit 1
fi

# Each line is "PACKAGE TEST". awk fails if a package failed outside its tests.
failed=$(awk '
	/^--- FAIL: / { tests[++n] = $3 }
	/^FAIL\t/ { if (n == 0) exit 1; for (i = 1; i <= n; i++) print $2, tests[i]; n = 0 }' "$log") || exit 1
if [ -z "$failed" ] || [ "$(wc -l <<<"$failed")" -gt "$most_reruns" ]; then
	exit 1
fi

while read -r package name; do
	echo "running $name of $package again, alone"
	"$go" test "$package" -count=1 -run "^$name\$" "$@" </dev/null || exit 1
done <<<"$failed"
sed 's/^/FLAKY (failed above, passed alone): /' <<<"$failed"
