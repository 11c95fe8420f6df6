#!/usr/bin/env bash
# Builds programs as users' modules whose dependencies differ from leat's. A standalone program needs no remedy. A clustered
# one needs that of the troubleshooting page, because dragonboat compiles only with the Pebble commit that it pins.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

root=$PWD
leat=$(go list -m)
pebble=github.com/cockroachdb/pebble
pinned=$(go list -m -f '{{.Version}}' $pebble)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# new_module NAME EXAMPLE creates a module with the code of an example and a test. It requires the working tree.
new_module() {
	echo "== $1"
	mkdir "$work/$1"
	cd "$work/$1"
	cp "$root/examples/$2"/*.go "$root/go.sum" .
	cat >main_test.go <<-END
		package main

		import (
			"testing"

			"$leat/leattest"
		)

		func TestReady(t *testing.T) {
			if err := leattest.New(t).Ready(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	END
	go mod init app
	go mod edit -require "$leat@v0.0.0" -replace "$leat=$root"
	go mod tidy
}

# upgrade_all is "go get -u -t ./...". That command would look for a newer leat, which is not published, so this
# upgrades the packages of other modules that leat imports for the program and its test, with their dependencies.
upgrade_all() {
	local imports
	imports=$(go list -deps -test -f "{{if and .Module (eq .Module.Path \"$leat\")}}{{join .Imports \"\n\"}}{{end}}" . |
		grep -E '^[^/]+\.' | grep -v "^$leat" | sort -u)
	# shellcheck disable=SC2086 # one argument for each package
	go get -u $imports
}

new_module pebble-v1 quickstart
printf 'package main\n\nimport _ "%s"\n' $pebble >pebble.go
go get $pebble@v1.1.5
go mod tidy
go run .

new_module upgraded quickstart
upgrade_all
go mod tidy
go run .
go test .

new_module upgraded-cluster cluster
upgrade_all
go mod edit -replace "$pebble=$pebble@$pinned"
go mod tidy
go run .
