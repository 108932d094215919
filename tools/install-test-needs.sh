#!/usr/bin/env bash
# Installs the programs that `make test-full` needs and this machine lacks. It leaves no service running or enabled.
# With --without-llama, it leaves out llama.cpp.
set -euo pipefail
cd "$(dirname "$0")/.."

if ! command -v micromamba >/dev/null; then
	echo "make test-full needs micromamba, to install llama.cpp, Python, SeaweedFS and a current Nomad from conda-forge" >&2
	exit 1
fi

packages=(
	iproute2 iptables containernetworking-plugins # tasks' networks
	libseccomp-dev pkg-config                     # runc is built with seccomp, as on real hosts
	busybox-static buildah curl                   # images with a shell, and the manual's Dockerfile
	git openssh-client rsync procps python3 systemd zsh fish crun
	chromium # the dashboard's tour
	postgresql postgresql-client pgbackrest redis-server mariadb-client-core mariadb-server-core
	nginx-light haproxy # what the demos compare the gateway with
	sqlite3             # writes to a volume while its host is killed
	rclone              # and a run's transfers from and to a bucket
	debootstrap systemd-container # bare machines for hostile jobs
	qemu-system-x86 mmdebstrap e2fsprogs debian-archive-keyring # a host with cgroups v2
	ocl-icd-libopencl1 pocl-opencl-icd     # a real OpenCL device for the GPUs' challenge
	spin                # the model of failovers
)

missing=()
for package in "${packages[@]}"; do
	[ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
done
if [ ${#missing[@]} -gt 0 ]; then
	echo "installing Debian's ${missing[*]}: up to 3 minutes"
	policy=/usr/sbin/policy-rc.d # forbids packages to start their services
	if [ ! -e $policy ]; then
		trap 'rm $policy' EXIT
		printf '#!/bin/sh\nexit 101\n' >$policy
		chmod +x $policy
	fi
	apt-get update -q
	DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends --no-remove "${missing[@]}"
	for package in "${missing[@]}"; do
		case $package in
		postgresql | redis-server | nginx-light | haproxy) systemctl disable "${package%-light}" ;;
		libseccomp-dev | pkg-config) rm -f build/bin/runc ;; # it was built without seccomp
		esac
	done
fi

# promtool comes with all of Prometheus on Debian 12, so it is only unpacked.
if ! command -v promtool >/dev/null && [ ! -x build/bin/promtool ]; then
	echo "unpacking promtool"
	mkdir -p build/promtool
	apt-cache show prometheus >/dev/null 2>&1 || apt-get update -q
	(cd build/promtool && { apt-get download -q promtool 2>/dev/null || apt-get download -q prometheus; } && dpkg -x ./*.deb .)
	install -D build/promtool/usr/bin/promtool build/bin/promtool
	rm -r build/promtool
fi

# Debian 12 has neither llama.cpp nor the Python packages that its test needs.
if [ "${1:-}" != --without-llama ] && [ ! -x build/llama/bin/llama-server ]; then
	echo "installing llama.cpp from conda-forge: 1 minute"
	tools/cached.sh conda llama 'llama.cpp=*=cpu*' gguf openai
fi

make --no-print-directory --silent build/nomad-current/bin/nomad

# The Python library's client, in the newest and the oldest version. Its workers use Debian's Python, which is another.
python_packages=(pip pytest numpy pandas pydantic scikit-learn tqdm ipykernel cloudpickle)
if [ ! -x build/python-oldest/bin/ipython ]; then
	echo "installing two Pythons and the checkers from conda-forge: 2 minutes"
	tools/cached.sh conda python 'python=3.14' ruff mypy "${python_packages[@]}"
	tools/cached.sh conda python-oldest 'python=3.10' "${python_packages[@]}"
fi
