#!/usr/bin/env bash
# Builds the quickstart as a user's module whose dependencies differ from leat's, with the remedies that the
# troubleshooting page gives. dragonboat compiles only with the Pebble commit that it pins.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

root=$PWD
leat=$(go list -m)
pebble=github.com/cockroachdb/pebble
pinned=$(go list -m -f '{{.Version}}' $pebble)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# new_module NAME creates a module that requires the working tree, and enters it.
new_module() {
	echo "== $1"
	mkdir "$work/$1"
	cd "$work/$1"
	cp "$root"/examples/quickstart/*.go "$root/go.sum" .
	rm -f ./*_test.go
	go mod init app
	go mod edit -require "$leat@v0.0.0" -replace "$leat=$root"
	go mod tidy
}

# A program that uses Pebble v1 itself leaves out clustering.
new_module pebble-v1
printf 'package main\n\nimport _ "%s"\n' $pebble >pebble.go
go get $pebble@v1.1.5
go mod tidy
go run -tags leat_nocluster .

# A program that upgrades everything pins Pebble again. The working tree is not published, so instead of
# "go get -u ./...", which would look for a newer leat, upgrade the packages that leat imports.
new_module upgraded
imports=$(go list -deps -f "{{if and .Module (eq .Module.Path \"$leat\")}}{{join .Imports \"\\n\"}}{{end}}" . |
	grep -E '^[^/]+\.' | grep -v "^$leat" | sort -u)
# shellcheck disable=SC2086 # one argument for each package
go get -u $imports
go mod edit -replace "$pebble=$pebble@$pinned"
go mod tidy
go run .
