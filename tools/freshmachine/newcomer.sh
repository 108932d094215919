#!/usr/bin/env bash
# newcomer.sh DIR runs the README's two commands in a fresh clone of HEAD, on a bare Debian 12 that has
# only Go, gcc and make added. DIR keeps that Debian, and no run changes it. It needs root.
# CACHES=1 lends it this machine's Go caches, which saves 15 to 25 minutes.
set -euo pipefail
cd "$(dirname "$0")/../.."
root=$(realpath -m "$1")
go=${GO:-go}

if [ ! -d "$root" ]; then
	echo "installing Debian 12 in $root: once, 2 minutes"
	rm -rf "$root.new"
	mkdir -p "$root.new"
	# libc6-dev is what `apt-get install gcc` adds by default.
	debootstrap --variant=minbase --include=gcc,libc6-dev,make bookworm "$root.new" >"$root.log"
	mv "$root.new" "$root"
fi

if [ -z "${JOULE_SCRATCH:-}" ]; then
	JOULE_SCRATCH=$(mktemp -d)
	export JOULE_SCRATCH
	trap 'rm -rf "$JOULE_SCRATCH"' EXIT
	unshare --mount tools/freshmachine/newcomer.sh "$root"
	exit
fi

# A copy, not an overlay: tasks' roots are overlays, and can't be built on another one.
machine=$JOULE_SCRATCH/machine
cp -a "$root" "$machine"
mount --bind "$machine" "$machine"

# lend DIRECTORY PATH mounts one of this machine's directories in the bare one.
lend() {
	mkdir -p "$machine$2"
	mount --rbind "$1" "$machine$2"
}
for directory in /proc /sys /dev; do
	lend "$directory" "$directory"
done
lend "$("$go" env GOROOT)" /usr/local/go
if [ -n "${CACHES:-}" ]; then
	lend "$("$go" env GOCACHE)" /root/.cache/go-build
	lend "$("$go" env GOMODCACHE)" /root/go/pkg/mod
fi
# It reaches Go's modules as this machine does.
cp -L /etc/hosts /etc/resolv.conf "$machine/etc/"
install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$machine/etc/ssl/certs/ca-certificates.crt"
environment=(HOME=/root PATH=/usr/local/go/bin:/usr/sbin:/usr/bin:/sbin:/bin "GOPROXY=$("$go" env GOPROXY)" "HTTPS_PROXY=${HTTPS_PROXY:-}")
git clone --quiet . "$machine/root/joule"

cd "$machine"
mkdir old
pivot_root . old
hash -r
umount --lazy /old
cd /root/joule
for target in demo test; do
	began=$SECONDS
	env -i "${environment[@]}" make "$target"
	times+="make $target: $((SECONDS - began)) s"$'\n'
done
printf '\nOn a bare Debian 12, with the time to compile:\n%s' "$times"
