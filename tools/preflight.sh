#!/usr/bin/env bash
# Examines the machine before a build. Each refusal is one sentence with the remedy.
#   preflight.sh build            can Joule's programs be built?
#   preflight.sh cluster TOOL...  can these tools be built, and a cluster run?
#   preflight.sh containers       exits with 0 if runc can be built and could run
set -u
go=${GO:-go}

refuse() {
	echo "$*" >&2
	exit 1
}

has_compiler() {
	command -v "$("$go" env CC)" >/dev/null && [ "$("$go" env CGO_ENABLED)" = 1 ]
}

# check_modules fails if the module in directory $1 needs downloads and gets none.
check_modules() (
	cd "$1" || exit 1
	GOPROXY=off "$go" list -deps "$2" >/dev/null 2>&1 && return
	answer=$(timeout 20 "$go" mod download "$3" 2>&1) && return
	case $answer in
	*"requires go >="*) refuse "This Go is too old ($("$go" env GOVERSION)): install Go $(sed -n 's/^go //p' go.mod) or later." ;;
	*) refuse "Go's modules can't be downloaded (${answer:-no answer within 20 s}): go online for the first build, or set GOPROXY or HTTPS_PROXY." ;;
	esac
)

check_build() {
	command -v "$go" >/dev/null || refuse "Go is missing: install Go $(sed -n 's/^go //p' go.mod) or later, and put it on PATH."
	[ -w . ] || refuse "$PWD isn't writable for this user: clone the repository into a directory of your own."
	cache=$("$go" env GOCACHE)
	{ [ "$cache" != off ] && mkdir -p "$cache" 2>/dev/null && [ -w "$cache" ]; } ||
		refuse "Go's build cache ($cache) isn't writable: set HOME or GOCACHE to a directory of your own."
	check_modules . ./cli/joule golang.org/x/sys || exit 1
}

check_cluster() {
	[ "$(uname -s)" = Linux ] || refuse "A cluster's hosts need Linux: run this in a Linux container or virtual machine."
	if [ -r /proc/net/fib_trie ] && ! grep -q 127.0.0.1 /proc/net/fib_trie; then
		refuse "The loopback interface is down: run 'ip link set lo up'."
	fi
	for tool in "$@"; do
		if [ "${tool##*/}" != nomad ] || [ -x "$tool" ]; then
			continue
		fi
		has_compiler || refuse "Building Nomad needs a C compiler and cgo: install gcc (Debian: apt-get install gcc libc6-dev), or put Nomad 1.6 or later on PATH."
		free=$(df -Pk "$("$go" env GOCACHE)" | awk 'NR == 2 { print int($4 / 1048576) }')
		[ "${free:-5}" -ge 5 ] || refuse "Building Nomad needs 5 GiB for Go's caches, and their disk has $free: make room, or put Nomad 1.6 or later on PATH."
		check_modules tools/nomad github.com/hashicorp/nomad github.com/hashicorp/go-getter || exit 1
	done
}

can_contain() {
	local sys_admin=21
	capabilities=$(sed -n 's/^CapEff:[[:space:]]*//p' /proc/self/status 2>/dev/null)
	[ "$(id -u)" = 0 ] && ((0x${capabilities:-0} >> sys_admin & 1)) && has_compiler 2>/dev/null
}

case ${1:-} in
build) check_build ;;
cluster) check_cluster "${@:2}" ;;
containers) can_contain ;;
*) refuse "usage: $0 build | cluster TOOL... | containers" ;;
esac
