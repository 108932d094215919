#!/usr/bin/env bash
# machine-state.sh COMMAND... runs a command, and fails if the machine differs afterwards. It needs root.
# Other programs that install packages, mount something or start containers meanwhile also make it fail.
set -euo pipefail
export PATH=$PATH:/usr/sbin:/sbin LC_ALL=C

# Entries may go while find looks at them.
list() { find "$@" 2>/dev/null || :; }

describe() {
	# Asking for the rules can create files in /run, so it comes first.
	for save in iptables-save ip6tables-save; do
		if command -v $save >/dev/null; then $save | sed -E "/^#/d; s/ \[[0-9:]+\]$//; s/^/$save: /"; fi
	done
	if command -v nft >/dev/null; then nft --stateless list ruleset | sed 's/^/nft: /'; fi
	grep -H . /proc/sys/net/ipv4/ip_forward
	list /sys/class/net -mindepth 1
	sed 's/^/mount: /' /proc/self/mounts

	list /etc /opt /usr -xdev \( -type f -printf '%p %M %U:%G %s bytes, modified %T+\n' -o -printf '%p %M %U:%G %l\n' \)
	# The machine's own services write files in these directories, so contents and times don't count.
	list /dev /run /var/lib -xdev -maxdepth 2 -printf '%p %M %U:%G %l\n'
	# They also start and end processes in cgroups below their own.
	list /sys/fs/cgroup -type d \( -path '*joule*' -o -path '*nomad*' \)
	for hierarchy in $(findmnt --noheadings --list --output TARGET --types cgroup,cgroup2); do
		list "$hierarchy" -maxdepth 1 -type d
	done
}

before=$(describe | sort)
status=0
"$@" || status=$?
if ! changes=$(diff <(echo "$before") <(describe | sort)); then
	echo "FAIL: the machine has changed during \`$*\` (< before, > after):" >&2
	grep '^[<>]' <<<"$changes" >&2
	exit 1
fi
echo "the machine's directories, mounts, cgroups and firewall are as before \`$*\`"
exit $status
