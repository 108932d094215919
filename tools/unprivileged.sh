#!/usr/bin/env bash
# Runs a command in this checkout as newcomers do, without changing the machine. It needs root.
#   unprivileged.sh user COMMAND...       as the user nobody
#   unprivileged.sh container COMMAND...  as root with Docker's default capabilities and read-only cgroups
# Neither has tracefs. Both have process IDs of their own, so nothing outlives the command.
set -euo pipefail
cd "$(dirname "$0")/.."

if [ -z "${JOULE_SCRATCH:-}" ]; then
	[ "$(id -u)" = 0 ] || { echo "$0 needs root" >&2; exit 1; }
	unshare --mount true 2>/dev/null || { echo "$0 needs CAP_SYS_ADMIN" >&2; exit 1; }
	JOULE_SCRATCH=$(mktemp -d /tmp/joule-u.XXXX)
	export JOULE_SCRATCH
	trap 'rm -rf "$JOULE_SCRATCH"' EXIT
	unshare --mount --pid --fork --mount-proc tools/unprivileged.sh "$@"
	exit
fi

mode=$1
shift
scratch=$JOULE_SCRATCH
chmod 755 "$scratch"
mkdir -m 1777 "$scratch/t"
export TMPDIR=$scratch/t
[ ! -d /sys/kernel/tracing ] || mount -t tmpfs -o ro none /sys/kernel/tracing

# lend DIRECTORY NAME gives nobody a writable view of a directory, at $scratch/NAME.
lend() {
	mkdir "$scratch/$2" "$scratch/$2.changes" "$scratch/$2.work"
	mount -t overlay -o "metacopy=on,lowerdir=$1,upperdir=$scratch/$2.changes,workdir=$scratch/$2.work" overlay "$scratch/$2"
	chown -R 65534:65534 "$scratch/$2"
}

case $mode in
user)
	lend "$PWD" checkout
	lend "$(go env GOCACHE)" cache
	mkdir "$scratch/modules"
	mount --bind -o ro "$(go env GOMODCACHE)" "$scratch/modules"
	cd "$scratch/checkout"
	GOFLAGS=$(go env GOFLAGS)
	export GOFLAGS HOME=$TMPDIR GOCACHE=$scratch/cache GOMODCACHE=$scratch/modules
	setpriv --reuid 65534 --regid 65534 --clear-groups "$@"
	;;
container)
	for hierarchy in $(findmnt -nlo TARGET -t cgroup,cgroup2); do
		mount -o remount,bind,ro "$hierarchy"
	done
	docker=+chown,+dac_override,+fowner,+fsetid,+kill,+setgid,+setuid,+setpcap,+net_bind_service,+net_raw,+sys_chroot,+mknod,+audit_write,+setfcap
	setpriv --bounding-set="-all,$docker" "$@"
	;;
*)
	echo "usage: $0 user|container COMMAND..." >&2
	exit 2
	;;
esac
