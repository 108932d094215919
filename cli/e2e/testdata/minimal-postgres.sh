#!/bin/bash
# minimal-postgres.sh FILE.tar packs this machine's PostgreSQL and pgBackRest with BusyBox's sh and cat, and no bash.
set -euo pipefail
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
postgres=$(ls -d /usr/lib/postgresql/* | tail -n 1)
mkdir -p "$root"/{bin,etc,tmp}
chmod 755 "$root"
chmod 1777 "$root/tmp"
cp "$(command -v busybox)" "$(command -v pgbackrest)" "$root/bin"
ln -s busybox "$root/bin/sh"
ln -s busybox "$root/bin/cat"
programs=("$postgres"/bin/{initdb,postgres,psql,pg_basebackup,pg_controldata,pg_dump,pg_dumpall,pg_restore,pg_rewind,vacuumdb})
mapfile -t libraries < <(ldd "$root/bin/pgbackrest" "${programs[@]}" | grep -o '/[^ ]*\.so[^ ]*' | sort -u)
cp -rL --parents "${programs[@]}" "${libraries[@]}" "$postgres"/lib/{plpgsql,dict_snowball,libpqwalreceiver}.so \
	"/usr/share/postgresql/${postgres##*/}" /usr/lib/locale/C.utf8 /usr/share/zoneinfo/UTC "$root"
echo 'postgres:x:70:70::/tmp:/bin/sh' >"$root/etc/passwd"
echo 'postgres:x:70:' >"$root/etc/group"
tar -C "$root" -cf "$1" .
