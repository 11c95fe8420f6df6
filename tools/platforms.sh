#!/usr/bin/env bash
# Tests leat for another platform, on linux/amd64.
#
#   tools/platforms.sh wine|arm64|arm [FLAG...]  runs internal/test/platform under Wine or qemu
#   tools/platforms.sh 386 [PACKAGE...]          runs the standalone tests as 32-bit programs
#
# The emulators are in the Debian packages wine, wine64 and qemu-user.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

target=${1:-}
shift || true
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export CGO_ENABLED=0

need() {
	command -v "$1" >/dev/null && return
	echo "--- SKIP: $target needs $1"
	exit 0
}

# scenarios COMMAND... runs the program. With the privilege to mount, it gets a small volume to fill.
scenarios() {
	cd "$work"
	mkdir small
	if unshare --mount mount -t tmpfs tmpfs small 2>/dev/null; then
		unshare --mount bash -c 'mount -t tmpfs -o size=64m tmpfs small && "$@" -small small' - "$@"
	else
		"$@"
	fi
}

# without_engine prints the flag of the go command that replaces the cluster engine, which needs 64 bits, by a stub.
without_engine() {
	echo '{"Replace": {"replication/engine.go": "tools/testdata/engine_32bit.go", "replication/listeners.go": ""}}' >"$work/overlay.json"
	echo "-overlay=$work/overlay.json"
}

case $target in
wine)
	need wine
	GOOS=windows GOARCH=amd64 go build -tags wine -ldflags=-checklinkname=0 -o "$work/platform.exe" ./internal/test/platform
	export WINEPREFIX=$work/prefix WINEDEBUG=-all WINEDLLOVERRIDES='mscoree,mshtml=;winemenubuilder.exe=d'
	trap 'wineserver --wait; rm -rf "$work"' EXIT
	wine wineboot --init
	wineserver --wait # the next server must see the small volume
	# Wine 8 lacks the library from which the Go runtime takes random numbers.
	library=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
	if [[ ! -e $library ]]; then
		printf 'LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n' >"$work/random.def"
		ld -m i386pep --shared -e 0 -o "$library" "$work/random.def"
	fi
	scenarios wine platform.exe "$@"
	;;
arm64)
	need qemu-aarch64
	GOARCH=arm64 go build -o "$work/platform" ./internal/test/platform
	scenarios qemu-aarch64 ./platform "$@"
	;;
arm)
	need qemu-arm
	GOARCH=arm go build "$(without_engine)" -o "$work/platform" ./internal/test/platform
	scenarios qemu-arm ./platform "$@"
	;;
386)
	export GOARCH=386
	overlay=$(without_engine)
	# Every package whose tests build without dragonboat, except those that check the repository or build the command.
	# Their tests of clusters skip themselves.
	packages=$(go list "$overlay" -test -f '{{.ImportPath}} {{join .Deps " "}}' "${@:-./...}" |
		awk '!/lni\/dragonboat/ && sub(/\.test$/, "", $1) { print $1 }' | grep -Ev '/(apitest|archtest|doctest|globals|deploy|dashboard|examples/cluster|replicationtest)$')
	# shellcheck disable=SC2086 # one argument for each package
	go test "$overlay" -vet=off -count=1 -timeout 20m $packages
	;;
*)
	echo "usage: tools/platforms.sh wine|arm64|arm|386" >&2
	exit 2
	;;
esac
