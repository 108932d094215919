#!/usr/bin/env bash
# go.sh build|list FLAGS... runs that go command on Nomad, without the cloud SDKs that are half of its source.
# The result can't join servers through a cloud's API, or download artifacts from S3 or GCS. No job of Joule's can
# ask for that, so the demo and the tests use it. The packages have all of Nomad.
set -euo pipefail
go=${GO:-go}
cd "$(dirname "$0")/.."
work=$(cd ../.. && pwd)/build/nomad-lean

rm -rf "$work"
mkdir -p "$work/go-discover"
cp go.mod go.sum "$work"
echo 'module github.com/hashicorp/go-discover' >"$work/go-discover/go.mod"
cp lean/discover.go.txt "$work/go-discover/discover.go"

"$go" mod download github.com/hashicorp/go-getter
getter=$("$go" list -m -f '{{.Dir}}' github.com/hashicorp/go-getter)
mkdir "$work/go-getter"
cp -r --no-preserve=mode "$getter"/{*.go,go.mod,LICENSE,helper} "$work/go-getter"
rm "$work"/go-getter/get_{s3,gcs}.go
cp lean/getters.go.txt "$work/go-getter/get_cloud.go"

cd "$work"
"$go" mod edit -replace github.com/hashicorp/go-discover=./go-discover -replace github.com/hashicorp/go-getter=./go-getter
# Without the shared tags, Nomad keeps the C library's resolver and user database, as in the packages.
exec "$go" "$@" -tags= github.com/hashicorp/nomad
