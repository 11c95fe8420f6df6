#!/bin/sh
# Writes the shell completions of a release to bin/completions. Run it from the repository's root.
set -e
mkdir -p bin/completions
# The flags match those of the release, so that the two builds share the cache.
CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o bin/completions/generate ./cmd/leat
for shell in bash zsh fish; do
	bin/completions/generate completion $shell >bin/completions/leat.$shell
done
bin/completions/generate completion powershell >bin/completions/leat.ps1
rm bin/completions/generate
