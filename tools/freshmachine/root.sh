#!/bin/sh
# root.sh RELEASE DIR makes a bare Debian with systemd. What Joule's packages depend on is downloaded
# and not installed, since the test machines have no way to the internet.
set -eu
rm -rf "$2.new"
debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus "$1" "$2.new"
cp /etc/hosts "$2.new/etc/hosts"
chroot "$2.new" apt-get update -q
chroot "$2.new" apt-get install -q -y --download-only --no-install-recommends runc containernetworking-plugins iptables iproute2 ca-certificates
echo '127.0.0.1 localhost' >"$2.new/etc/hosts"
echo debian >"$2.new/etc/hostname"
echo "nameserver 10.77.0.254" >"$2.new/etc/resolv.conf"
: >"$2.new/etc/machine-id"
mv "$2.new" "$2"
