#!/usr/bin/env bash
# test-full.sh [SEED] is `make test-full`: every check and test beyond `make test`. It goes on after a failure,
# and lists all failures at the end. A skipped test is a failure, unless tools/allowed-skips.txt names it.
#
#   TESTED=FILE  names the results of `make test`. A test that passed there runs again only if it has a reason.
#   TURNS=1      lets the suites of tools/suites.sh take turns by commit, and leaves out comparisons with peers.
#   PART=NAME    runs only the function part_NAME, and leaves the check of skipped tests to the caller.
set -uo pipefail
cd "$(dirname "$0")/.."

if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
	echo "make test-full needs root on Debian: it installs packages and runs containers" >&2
	exit 1
fi

# Each commit tries other random cases, and always the same ones.
export JOULE_TEST_SEED=${1:-$((0x$(git rev-parse HEAD | cut -c1-7)))}
echo "random tests take the seed $JOULE_TEST_SEED"
export RESULTS=build/test-full.json
mkdir -p build
# Runs under the race detector and in a container skip much, so their results count only for the costs.
export repeats=build/test-full.repeats.json
: >"$RESULTS"
: >"$repeats"

# Both save CPU time, which is what the stage runs short of. They cost 3 GB of disk and some memory.
export KEEP_TESTS=build/tests GOGC=400

report=build/test-full.steps
: >$report
allowed_skips=build/test-full.allowed
cp tools/allowed-skips.txt $allowed_skips
status=0

# suite NAME TURN PATHS... adds NAME to $suites, unless it is left to another commit. A suite runs in its
# TURN (0 to 3), and whenever its PATHS differ from the last release.
export suites=
suite() {
	suite_name=$1
	local turn=$2
	shift 2
	local package_tests=(':!'{driver,raftstore,settlement/{gateway,internal,tunnel,witness}}'/*_test.go') # no suite compiles them
	if [ -z "${TURNS:-}" ] || [ $((JOULE_TEST_SEED % 4)) = "$turn" ] || ! git diff --quiet "$RELEASED" -- "$@" "${package_tests[@]}"; then
		suites+=" $suite_name"
	else
		echo "left to another commit: the $suite_name suite" >>$report
	fi
}
has_turn() { [[ "$suites " = *" $1 "* ]]; }

# its_package DIRECTORY and its_stories TESTS... name the tests of the last suite. Stories are tests of cli/e2e.
its_package() {
	has_turn "$suite_name" || echo "$1 * this commit isn't the turn of the $suite_name suite" >>$allowed_skips
}
stories_left_out=()
its_stories() { has_turn "$suite_name" || stories_left_out+=("$@"); }

. tools/suites.sh
echo "suites that run:$suites"

export PEERS=true
if [ -n "${TURNS:-}" ]; then
	PEERS=false
	stories_left_out+=(TestBenchBucket) # it is a comparison with rclone
fi
SKIP=$(IFS='|' && echo "${stories_left_out[*]}")
export SKIP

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

# The process groups that run beside this script.
beside='' background=''
trap 'kill -- ${beside:+-$beside} ${background:+-$background} 2>/dev/null' EXIT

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
}

end_beside() {
	wait $beside || status=1
	beside=
	cat $beside_log
}

# The slowest packages whose tests don't depend on real time.
export computing='settlement/ledger settlement/journal settlement/audit settlement/wire settlement/leader/failover settlement/internal/examiner'
# The volumes' short tests start no real store, and compute for five minutes under the race detector.
export racing_in_background="$computing settlement/internal/volumes"

part_checks() { step '4 minutes' -k fmt-check vet lint check-python check-terraform check-platforms apidiff; }

part_computing() {
	step '3 minutes' test-packages ONLY="$computing" ARGS='-timeout 1h'
	step '7 minutes' race ONLY="$racing_in_background" ARGS='-timeout 1h' RESULTS="$repeats"
	if has_turn ledger-simulations; then
		step '30 s' soak DAYS=3
		step '10 s' soak DAYS=70 LEASES=50
		step '1 minute' sim SIM_SEED="$JOULE_TEST_SEED" SIM_RUNS=160 SIM_TIME=0s
	fi
	if has_turn pool-simulations; then
		step '10 s' sim-failover HOSTS=18 MINUTES=2 SEED="$JOULE_TEST_SEED"
		step '10 s' sim-capacity POOLS=100
		step '1 minute' model ARGS=quick
	fi
}

part_packages() { step '5 minutes' test-packages EXCEPT="$computing"; }
part_e2e() { step '30 minutes' test-e2e; }

distant_hosts() {
	if has_turn pool-simulations; then
		step '1 minute' demo-wan TIME=10s ARGS='-failovers 2 -failover-max 5s' # too short for its figures to mean anything
	fi
}

part_cashier() { if has_turn cashier; then step '2 minutes' test-cashier; fi; }

part_suites() {
	begin_beside distant_hosts
	if has_turn terraform; then step '2 minutes' test-terraform; fi
	if has_turn interop; then step '30 s' test-interop; fi
	end_beside
	step '10 s' bench-starts STARTS=1000 # too few for a figure
}

part_race() { step '4 minutes' race EXCEPT="$racing_in_background" RESULTS="$repeats"; }
part_hostile() { step '5 minutes' test-hostile; }
part_guest() { step '5 minutes' test-guest; }
part_container() { step '3 minutes' test-unprivileged WHO=container RESULTS="$repeats"; } # .ci/run has the ordinary user

# These steps only compute, or run in virtual time. So they can use the CPU time that the others leave idle.
steps_in_background() {
	local status=0
	# Linux divides CPU time between sessions first, and then between their processes.
	echo 19 2>/dev/null >/proc/self/autogroup
	step '2 minutes' compile-race
	part_checks
	part_computing
	if has_turn terraform; then step '30 s' terraform-provider; fi
	if has_turn interop; then step '30 s' build/interop/connectconformance; fi
	return $status
}

all_parts() {
	local background_log=build/test-full.background.log
	echo "static checks and simulations run in the background, and write to $background_log"
	export -f step has_turn part_checks part_computing steps_in_background
	report=$report setsid chrt --idle 0 ionice --class idle bash -c steps_in_background >$background_log 2>&1 </dev/null &
	background=$!
	part_packages
	part_e2e
	begin_beside part_hostile
	part_container
	part_cashier
	end_beside
	part_guest
	printf '\n== waiting for the steps in the background\n'
	wait $background || status=1
	background=
	cat $background_log

	part_suites
	part_race
}

if [ -n "${PART:-}" ] && ! declare -F "part_$PART" >/dev/null; then
	echo "PART=$PART: want one of" $(compgen -A function part_ | cut -d_ -f2) >&2
	exit 2
fi
if has_turn llama; then tools/install-test-needs.sh; else tools/install-test-needs.sh --without-llama; fi || exit 1

# These come first: the other steps read what they write, and two steps must not build the same file at once.
if [ "${PART:-checks}" = checks ]; then step '30 s' check-generate; fi
step '30 s' build tools build/bin/gotest

if [ -n "${PART:-}" ]; then
	"part_$PART"
else
	step '30 s' build/bin/litewitness runsc cdi-hooks build/seaweedfs/bin/weed build/roots/bookworm
	if has_turn cashier; then step '30 s' build/cashier/geth build/cashier/stripe-mock build/cashier/multicall.hex; fi
	all_parts
fi

# No test removes the parent of the tasks' cgroups, because another test may be using it.
rmdir /sys/fs/cgroup/{,*/}joule 2>/dev/null

echo
build/bin/gotest costs ${TESTED:+"$TESTED"} "$RESULTS" "$repeats" || status=1
printf '\n%s\n\nto repeat with the same seeds: make test-full SEED=%s\n' "$(cat $report)" "$JOULE_TEST_SEED"
if [ -z "${PART:-}" ]; then
	build/bin/gotest noskips "$RESULTS" $allowed_skips || status=1
fi
exit $status
