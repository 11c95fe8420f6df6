#!/usr/bin/env bash
# Builds docs/ as a site with search, in dist/site. A broken link fails the build. Needs Python 3.15, and PyPI.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work/venv"
"$work/venv/bin/pip" install -q --disable-pip-version-check -r tools/site/requirements.txt
python3 tools/site/prepare.py "$work/project"
"$work/venv/bin/zensical" build --strict -f "$work/project/mkdocs.yml"

rm -rf dist/site
mkdir -p dist
cp -r "$work/project/site" dist/site
echo "to read it: python3 -m http.server -b 127.0.0.1 -d dist/site"
