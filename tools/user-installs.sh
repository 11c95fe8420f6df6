#!/usr/bin/env bash
# Installs the committed HEAD as a user does: with "go get", outside the checkout, and without a replace directive.
# git fetches from this repository in place of its public URL, so the checkout needs its history.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

root=$PWD
leat=$(go list -m)
head=$(git rev-parse HEAD)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export GOWORK=off GOPRIVATE=$leat GIT_ALLOW_PROTOCOL=file
export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.file://$root.insteadOf" GIT_CONFIG_VALUE_0="https://$leat"

# new_module NAME creates an empty module, and enters it.
new_module() {
	echo "== $1"
	mkdir "$work/$1"
	cd "$work/$1"
	go mod init app
}

new_module readme
awk '/^```go/ { inside = 1; next } inside && /^```/ { exit } inside' "$root/README.md" >main.go
go get "$leat@$head"
go run .

# An adapter must build with the version of leat that it requires, and with the newest.
for adapter in watermill leatotel; do
	new_module $adapter
	go get "$leat/$adapter@$head"
	go build "$leat/$adapter"
	go get "$leat@$head"
	go build "$leat/$adapter"
done
