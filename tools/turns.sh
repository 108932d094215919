#!/usr/bin/env bash
# Decides whose turn it is among the suites of tools/suites.sh. Each line of input is "NAME SECONDS DIGEST":
# a suite, the time that it takes, and the digest of its inputs. DIR has a record for each suite that has passed.
#
#   turns.sh choose DIR SECONDS  prints the lines of the suites that fit in that time, and removes their records
#   turns.sh passed DIR          records that the suites have passed
#
# Suites whose inputs have changed since they last passed come first, and then the others. In both groups,
# the suite that has waited longest comes first. A suite that fails has no record, so it is first again.
set -euo pipefail

choose() {
	local records=$1 left=$2 name seconds digest passed_at passed_digest is_unchanged
	while read -r name seconds digest; do
		passed_at=0 passed_digest='' is_unchanged=0
		if [ -s "$records/$name" ]; then read -r passed_at passed_digest <"$records/$name"; fi
		if [ "$digest" = "$passed_digest" ]; then is_unchanged=1; fi
		echo "$is_unchanged $passed_at $name $seconds $digest"
	done | sort --stable -k1,1n -k2,2n | while read -r _ _ name seconds digest; do
		if ((seconds <= left)); then
			left=$((left - seconds))
			rm -f "$records/$name"
			echo "$name $seconds $digest"
		fi
	done
}

passed() {
	local records=$1 now name digest
	now=$(date +%s%N)
	mkdir -p "$records"
	while read -r name _ digest; do
		echo "$now $digest" >"$records/$name"
	done
}

case ${1:-} in
choose | passed) "$@" ;;
*)
	echo "usage: $0 choose DIR SECONDS | passed DIR" >&2
	exit 2
	;;
esac
