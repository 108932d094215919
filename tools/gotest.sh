#!/usr/bin/env bash
# Runs `go test`, and then runs each failed test once more, alone.
#   gotest.sh 'PACKAGES' FLAGS...
# Many tests have real processes with real timeouts, which a busy machine can miss.
# docs/internals/development.md says which failures get no second run. RERUN=0 allows none.
set -uo pipefail

read -ra packages <<<"$1"
shift
go=${GO:-go}
rerun=${RERUN:-1}
most_reruns=8
# Panics, data races, an overcharge, changed settings of the machine, and the tests of random faults and of the cashier.
final=(
	-e '(^|[[:space:]])(panic|fatal error): '
	-e 'panic in a '
	-e 'WARNING: DATA RACE'
	-e ': overpaid by '
	-e '^FAIL: '
	-e '^--- FAIL: TestTorture'
	-e '^FAIL[[:space:]].*/(tools/sim|tools/[a-z]*torture|settlement/cashier)[/[:space:]]'
)

# Whoever selects or repeats tests wants to see them fail.
for flag; do
	case $flag in
	-count=1) ;;
	-count* | -run* | -failfast*) rerun=0 ;;
	esac
done

log=$(mktemp)
trap 'rm -f "$log"' EXIT
"$go" test "${packages[@]}" "$@" 2>&1 | tee "$log"
case ${PIPESTATUS[*]} in
'0 0') exit 0 ;;
'1 0') ;;
*) exit 1 ;; # go was killed, or the log is incomplete
esac
if [ "$rerun" = 0 ] || [ "$(tail -n 1 "$log")" != FAIL ] || grep -aqE "${final[@]}" "$log"; then
	exit 1
fi

# Each line is "PACKAGE TEST". awk fails for a package without a failed test, or one that didn't run to its end.
failed=$(awk '
	/^--- FAIL: / { tests[++n] = $3 }
	/^FAIL$/ { finished = 1 }
	/^FAIL\t/ {
		if (n == 0 || !finished) exit 1
		for (i = 1; i <= n; i++) print $2, tests[i]
		n = finished = 0
	}
	END { if (n > 0) exit 1 }' "$log") || exit 1
if [ -z "$failed" ] || [ "$(wc -l <<<"$failed")" -gt "$most_reruns" ]; then
	exit 1
fi

while read -r package name; do
	echo "running $name of $package again, alone"
	# A test that skips this time hasn't passed.
	if ! "$go" test "$package" -v -count=1 -run "^$name\$" "$@" </dev/null >"$log" 2>&1 || ! grep -aq "^--- PASS: $name " "$log"; then
		cat "$log"
		exit 1
	fi
done <<<"$failed"
sed 's/^/FLAKY (failed above, passed alone): /' <<<"$failed"
