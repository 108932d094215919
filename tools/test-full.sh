#!/usr/bin/env bash
# test-full.sh [SEED] is `make test-full`: every check and test beyond `make test`. It goes on after a failure,
# and lists all failures at the end. A skipped test is a failure, unless tools/allowed-skips.txt names it.
set -uo pipefail
cd "$(dirname "$0")/.."

if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
	echo "make test-full needs root on Debian: it installs packages and runs containers" >&2
	exit 1
fi
tools/install-test-needs.sh || exit 1

# Each commit tries other random cases, and always the same ones.
export JOULE_TEST_SEED=${1:-$((0x$(git rev-parse HEAD | cut -c1-7)))}
echo "random tests take the seed $JOULE_TEST_SEED"
export RESULTS=build/test-full.json
rm -f "$RESULTS"

report=''
status=0

# step TIME ARGUMENTS... runs make, and says beforehand how long that takes once everything is compiled.
step() {
	local expected=$1 began=$SECONDS outcome=ok
	shift
	printf '\n== make %s (%s)\n' "$*" "$expected"
	if ! make --no-print-directory "$@"; then
		outcome=FAILED
		status=1
	fi
	report+=$(printf '%-6s %5d s  make %s' "$outcome" $((SECONDS - began)) "$*")$'\n'
}

step '2 minutes' -k fmt-check vet lint check-terraform check-generate check-platforms apidiff
step '6 minutes' race RESULTS=
step '9 minutes' test-packages
step '20 minutes' test-e2e
step '15 s' test-interop
step '1 minute' test-cashier
step '2 minutes' test-terraform
step '9 minutes' test-unprivileged RESULTS=
step '1 minute' sim SIM_SEED="$JOULE_TEST_SEED"

# Small runs of the demos and benchmarks that aren't among the tests above. Their figures mean nothing.
step '1 minute' demo-wan TIME=10s ARGS='-failovers 2 -failover-max 5s'
step '10 s' bench-starts STARTS=1000
step '30 s' soak DAYS=3
step '10 s' soak DAYS=70 LEASES=50
step '10 s' sim-failover HOSTS=18 MINUTES=2 SEED="$JOULE_TEST_SEED"
step '10 s' sim-capacity POOLS=100
step '30 s' model ARGS=quick

printf '\n%s\nto repeat with the same seeds: make test-full SEED=%s\n' "$report" "$JOULE_TEST_SEED"
build/bin/gotest noskips "$RESULTS" tools/allowed-skips.txt || status=1
exit $status
