#!/bin/sh
# disk.sh DIR makes a Debian with systemd for qemu: its disk, kernel and initrd. It has what Joule's packages depend on.
set -eu
rm -rf "$1/root"
mmdebstrap --variant=minbase --include=linux-image-cloud-amd64,systemd-sysv,dbus,udev,kmod,procps,dmsetup,e2fsprogs \
	--include=iproute2,iptables,runc,crun,containernetworking-plugins,ca-certificates bookworm "$1/root"
cp "$1"/root/boot/vmlinuz-* "$1/vmlinuz"
cp "$1"/root/boot/initrd.img-* "$1/initrd"
mke2fs -q -F -t ext4 -d "$1/root" "$1/debian.ext4" 32G # the file is sparse
rm -rf "$1/root"
