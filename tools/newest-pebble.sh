#!/usr/bin/env bash
# Tests the store with the newest Pebble v2, which a user's go.mod may select. leat's go.mod stays unchanged.
#
#   tools/newest-pebble.sh [VERSION]
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

pebble=github.com/cockroachdb/pebble/v2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp go.mod go.sum "$work"
modfile=-modfile=$work/go.mod

go get "$modfile" "$pebble@${1:-latest}"
go list "$modfile" -m $pebble
# These name the assumption that no longer holds, whereas the other tests may hang.
go test "$modfile" -mod=mod -count=1 -timeout 2m -run '^TestPebble' ./internal/store/...
go test "$modfile" -mod=mod -count=1 -timeout 20m ./internal/store/...
