#!/bin/sh
# postgres-root.sh FILE.tar.gz packs Debian 13 with PostgreSQL 17 and pgBackRest, for TestDatabaseUpgrades and TestRegion.
set -eu
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"
debootstrap --variant=minbase --include=postgresql-17,pgbackrest,ca-certificates trixie "$root"
tar -C "$root" --exclude=./var/cache --exclude=./var/lib/apt --exclude=./var/lib/postgresql/17 --exclude='./dev/*' -c . | gzip -1 >"$1"
