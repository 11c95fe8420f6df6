#!/bin/sh
# Writes the licenses and notices of all code that is linked into leat to a file. Run it from the
# repository's root.
#
#   deploy/package/notices.sh FILE OS/ARCH...
set -eu
export LC_ALL=C
file=$1
shift
# An assignment, unlike a pipe, stops the script if a command fails.
packages=$(for platform; do
	CGO_ENABLED=0 GOOS=${platform%/*} GOARCH=${platform#*/} go list -deps -f '
		{{- if .Standard}}Go '"$(go env GOVERSION)"' (runtime and standard library)|'"$(go env GOROOT)"'|{{.Dir}}
		{{- else if not .Module.Main}}{{with or .Module.Replace .Module}}{{.Path}} {{.Version}}|{{.Dir}}{{end}}|{{.Dir}}{{end}}' ./cmd/leat || exit
done)

# A module can contain code under other terms, so search from each package up to the module's root.
texts=$(echo "$packages" | sort -u | while IFS='|' read -r module root dir; do
	[ -n "$module" ] || continue
	found=
	while :; do
		for path in "$dir"/LICEN[CS]E* "$dir"/[Ll]icen[cs]e* "$dir"/COPYING* "$dir"/NOTICE* "$dir"/PATENTS*; do
			case $path in *.go) continue ;; esac
			[ -f "$path" ] || continue
			echo "$module|${path#"$root"/}|$path"
			case ${path##*/} in NOTICE* | PATENTS*) ;; *) found=1 ;; esac
		done
		[ ${#dir} -gt ${#root} ] || break
		dir=${dir%/*}
	done
	[ -n "$found" ] || { echo "$0: $module has no license in $root" >&2 && exit 1; }
done)

mkdir -p "$(dirname "$file")"
{
	echo "leat contains the following software. The source code of Go is at https://go.dev/dl/,"
	echo "and \"go mod download PATH@VERSION\" fetches that of a module."
	echo "$texts" | sort -u | while IFS='|' read -r module name path; do
		printf '\n\n======== %s: %s\n\n' "$module" "$name"
		cat "$path"
	done
} >"$file"
