#!/usr/bin/env bash
# test-full.sh [SEED] is `make test-full`: every check and test beyond `make test`. It goes on after a failure,
# and lists all failures at the end. A skipped test is a failure, unless tools/allowed-skips.txt names it.
#
#   TESTED=FILE     names the results of root's `make test`. A test that passed there runs again only if it has a reason.
#   BUDGET=SECONDS  runs only as many suites of tools/suites.sh as fit in that time, and no comparisons with peers.
#   PART=NAME       runs only the function part_NAME, and leaves the check of skipped tests to the caller.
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

# What is in no suite takes this many seconds on two 2 GHz cores: the static checks and the promises' stories.
always=720
records=${TOOL_CACHE:-build}/passed-suites

# These read tools/suites.sh.
names=()
declare -A seconds inputs stories tests
suite() {
	name=$1
	names+=("$name")
	seconds[$name]=$2
	inputs[$name]=${*:3}
}
its_stories() {
	stories[$name]=$*
	inputs[$name]+=" $(IFS='|' && grep -lE "^func ($*)\(" cli/e2e/*_test.go)"
}
its_tests() { tests[$name]="$1 $2"; }
. tools/suites.sh

# list_suites prints the input of tools/turns.sh. The digests leave out Markdown.
list_suites() {
	for name in "${names[@]}"; do
		# shellcheck disable=SC2086 # it is a list
		digest=$(git ls-files -z --cached --others --exclude-standard -- ${inputs[$name]} go.mod go.sum ':!*.md' | xargs -0 sha256sum 2>/dev/null | sha256sum)
		echo "$name ${seconds[$name]} ${digest:0:16}"
	done
}

chosen=build/test-full.suites
if [ -n "${BUDGET:-}" ]; then
	# The commit decides ties, or a machine that keeps no records would always run the same suites.
	list_suites | shuf --random-source=<(yes "$JOULE_TEST_SEED") | tools/turns.sh choose "$records" $((BUDGET - always)) >$chosen || exit 1
	export PEERS=false
else
	list_suites >$chosen
fi
suites=$(cut -d' ' -f1 $chosen | xargs)
export suites
has_turn() { [[ " $suites " = *" $1 "* ]]; }

suites_left_out=() stories_left_out=()
if [ "${PEERS:-}" = false ]; then stories_left_out+=(TestBenchBucket); fi # it is a comparison with rclone
for name in "${names[@]}"; do
	if has_turn "$name"; then continue; fi
	suites_left_out+=("$name")
	if [ -n "${stories[$name]:-}" ]; then stories_left_out+=("${stories[$name]// /|}"); fi
	if [ -n "${tests[$name]:-}" ]; then echo "${tests[$name]} it isn't the turn of the $name suite" >>$allowed_skips; fi
done
SKIP=$(IFS='|' && echo "${stories_left_out[*]}")
export SKIP

print_turns() {
	echo "suites that run: ${suites:-none}"
	echo "suites left out: ${suites_left_out[*]:-none}"
	if [ "${PEERS:-}" = false ]; then echo "also left out: the comparisons with plain Nomad, HAProxy and rclone"; fi
}
print_turns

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

# The volumes' short tests start no real store, and only compute.
export racing_in_background="$computing settlement/internal/volumes"

part_checks() { step '4 minutes' -k fmt-check vet lint check-python check-terraform check-platforms apidiff; }

part_computing() {
	if has_turn computing-packages; then step '3 minutes' test-packages ONLY="$computing" ARGS='-timeout 1h'; fi
	if has_turn computing-race; then step '5 minutes' race ONLY="$racing_in_background" ARGS='-timeout 1h' RESULTS="$repeats"; fi
	if has_turn ledger-simulations; then
		step '30 s' soak DAYS=3
		step '10 s' soak DAYS=70 LEASES=50
		step '2 minutes' sim SIM_SEED="$JOULE_TEST_SEED" SIM_RUNS=200 SIM_TIME=0s
	fi
	if has_turn pool-simulations; then
		step '10 s' sim-failover HOSTS=18 MINUTES=2 SEED="$JOULE_TEST_SEED"
		step '10 s' sim-capacity POOLS=100
		step '1 minute' model ARGS=quick
	fi
}

part_packages() {
	local dirs=()
	if has_turn driver-packages; then dirs+=(driver); fi
	if has_turn server-packages; then dirs+=("$server_packages"); fi
	if has_turn other-packages; then dirs+=("$other_packages"); fi
	if [ ${#dirs[@]} -gt 0 ]; then step 'up to 7 minutes' test-packages ONLY="${dirs[*]}" EXCEPT="$computing"; fi
	if has_turn driver-packages; then step '10 s' bench-starts STARTS=1000; fi # too few for a figure
}

part_e2e() { step 'up to 80 minutes' test-e2e; }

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
}

part_race() {
	if has_turn driver-race; then step '2 minutes' race ONLY=driver RESULTS="$repeats"; fi
	if has_turn server-race; then step '3 minutes' race EXCEPT="driver $racing_in_background" RESULTS="$repeats"; fi
}

# The seed chooses a sample of the faults. This isn't a step in the background, where a test could fail for lack of CPU time and seem to notice a fault.
part_mutants() { if has_turn mutants; then step '4 minutes' mutants ARGS="-seed $JOULE_TEST_SEED -for 220s"; fi; }

part_hostile() { step '5 minutes' test-hostile; }
part_guest() {
	if has_turn guest; then step '5 minutes' test-guest; fi
	if has_turn existing-nomad; then step '2 minutes' test-existing-nomad; fi
}
part_container() { # .ci/run has the ordinary user
	if has_turn container; then step '3 minutes' test-unprivileged WHO=container RESULTS="$repeats"; fi
}

# These steps only compute, or run in virtual time. So they can use the CPU time that the others leave idle.
steps_in_background() {
	local status=0
	# Linux divides CPU time between sessions first, and then between their processes.
	echo 19 2>/dev/null >/proc/self/autogroup
	if [[ $suites = *-race* ]]; then step '2 minutes' compile-race; fi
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
	part_mutants
}

if [ -n "${PART:-}" ] && ! declare -F "part_$PART" >/dev/null; then
	echo "PART=$PART: want one of" $(compgen -A function part_ | cut -d_ -f2) >&2
	exit 2
fi
if has_turn models; then tools/install-test-needs.sh; else tools/install-test-needs.sh --without-llama; fi || exit 1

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

echo
build/bin/gotest costs ${TESTED:+"$TESTED"} "$RESULTS" "$repeats" || status=1
printf '\n%s\n\nto repeat with the same seeds: make test-full SEED=%s\n' "$(cat $report)" "$JOULE_TEST_SEED"
print_turns
if [ -z "${PART:-}" ]; then
	build/bin/gotest noskips "$RESULTS" $allowed_skips || status=1
	if [ $status = 0 ]; then tools/turns.sh passed "$records" <$chosen; fi
fi
exit $status
