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

# Both save CPU time, which is what the stage runs short of. They cost 3 GB of disk and some memory.
export KEEP_TESTS=build/tests GOGC=400

report=build/test-full.steps
: >$report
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
	printf '%-6s %5d s  make %s\n' "$outcome" $((SECONDS - began)) "$*" >>$report
}

# The slowest packages whose tests don't depend on real time.
export computing='settlement/ledger settlement/journal settlement/audit settlement/wire settlement/leader/failover settlement/internal/examiner'

# These steps only compute, or run in virtual time. So they can use the CPU time that the others leave idle.
steps_in_background() {
	local status=0
	# Linux divides CPU time between sessions first, and then between their processes.
	echo 19 2>/dev/null >/proc/self/autogroup
	step '2 minutes' compile-race
	step '4 minutes' -k fmt-check vet lint check-terraform check-platforms apidiff
	step '3 minutes' test-packages ONLY="$computing" ARGS='-timeout 1h'
	step '3 minutes' race ONLY="$computing" ARGS='-timeout 1h' RESULTS=
	step '30 s' soak DAYS=3
	step '10 s' soak DAYS=70 LEASES=50
	step '10 s' sim-failover HOSTS=18 MINUTES=2 SEED="$JOULE_TEST_SEED"
	step '10 s' sim-capacity POOLS=100
	step '1 minute' model ARGS=quick
	step '1 minute' sim SIM_SEED="$JOULE_TEST_SEED" SIM_RUNS=160 SIM_TIME=0s
	step '30 s' terraform-provider build/interop/connectconformance build/cashier/geth build/cashier/stripe-mock build/cashier/multicall.hex build/roots/bookworm
	return $status
}

# These come first: the other steps read what they write, and two steps must not build the same file at once.
step '30 s' check-generate
step '30 s' build tools build/bin/gotest build/bin/litewitness runsc cdi-hooks

background_log=build/test-full.background.log
echo "static checks and simulations run in the background, and write to $background_log"
export -f step steps_in_background
report=$report setsid chrt --idle 0 ionice --class idle bash -c steps_in_background >$background_log 2>&1 </dev/null &
background=$!
trap 'kill -- -$background 2>/dev/null' EXIT

step '6 minutes' test-packages EXCEPT="$computing"
step '33 minutes' test-e2e

printf '\n== waiting for the steps in the background\n'
wait $background || status=1
trap - EXIT
cat $background_log

# begin_beside FUNCTION runs steps that mostly wait beside the following ones, until end_beside.
beside_log=build/test-full.beside.log
begin_beside() {
	set -m # gives them a process group, which the trap ends
	(
		"$1"
		exit $status
	) >$beside_log 2>&1 </dev/null &
	beside=$!
	set +m
	trap 'kill -- -$beside 2>/dev/null' EXIT
}

end_beside() {
	wait $beside || status=1
	trap - EXIT
	cat $beside_log
}

wan_and_cashier() {
	step '1 minute' demo-wan TIME=10s ARGS='-failovers 2 -failover-max 5s' # too short for its figures to mean anything
	step '1 minute' test-cashier
}
begin_beside wan_and_cashier
step '2 minutes' test-terraform
step '30 s' test-interop
end_beside

step '10 s' bench-starts STARTS=1000 # too few for a figure
step '6 minutes' race EXCEPT="$computing" RESULTS=

hostile_jobs() { step '5 minutes' test-hostile; }
begin_beside hostile_jobs
step '3 minutes' test-unprivileged WHO=container RESULTS= # .ci/run has the ordinary user
end_beside

printf '\n%s\n\nto repeat with the same seeds: make test-full SEED=%s\n' "$(cat $report)" "$JOULE_TEST_SEED"
build/bin/gotest noskips "$RESULTS" tools/allowed-skips.txt || status=1
exit $status
