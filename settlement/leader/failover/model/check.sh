#!/bin/bash
# Runs the models as runs.txt lists them. Exit status 1: one ended otherwise than it must.
#   check.sh [quick]
#   check.sh trace MODEL SETTINGS...    the steps to the fault that is found
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# search LEVEL MODEL SETTINGS... visits every state, the nearest first, so that a fault has the fewest steps. LEVEL is gcc's.
search() {
	rm -f ./*.trail
	spin "${@:3}" -a "$here/$2.pml" >spin.log || { cat spin.log; exit 1; }
	gcc "-O$1" -w -DBFS -DSAFETY -DNOREDUCE -DMEMLIM=3800 -o pan pan.c
	(ulimit -t 200 && nice ./pan -n) >pan.log 2>&1 || true # seconds of CPU time
}

if [ "${1:-}" = trace ]; then
	search 2 "${@:2}" -DTRACE
	[ -e "$2.pml.trail" ] || { echo "no fault found"; exit 1; }
	spin "${@:3}" -DTRACE -k "$2.pml.trail" "$here/$2.pml" | grep -vE ' = |^spin:|^#|proc'
	exit
fi

row='%-8s %-6s %5s %9s %4s  %s\n'
printf "$row" model result steps states s "what is checked"
bad=0
while IFS='|' read -r model must when settings what; do
	read -r model must when <<<"$model $must $when"
	[[ -z $model || $model = \#* || ${1:-} = quick && $when != quick ]] && continue
	began=$SECONDS
	read -ra flags <<<"$settings"
	search "$([ "$when" = quick ] && echo 0 || echo 2)" "$model" "${flags[@]}"
	# A search that met a limit has shown nothing.
	read -r result steps states < <(awk '/errors: / { errors = $NF; steps = $6 + 0 } /states, stored/ { states = $1 } /not completed/ { cut = 1 }
		END { print errors == "" || cut && !errors ? "cut" : errors ? "FAULT" : "ok", steps + 0, states + 0 }' pan.log)
	printf "$row" "$model" "$result" "$steps" "$(printf %.0f "$states")" $((SECONDS - began)) "$what"
	[ "$result" = "$must" ] || { echo "  must be $must: $settings"; bad=1; }
done <"$here/runs.txt"
exit $bad
