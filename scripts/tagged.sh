#!/bin/sh
# tagged.sh TAG DIRECTORY...: prints the arguments with which `go test` runs only the tests whose files have that build
# tag, in those of the packages that have any. The packages keep their order.
set -eu

tag=$1
shift
files=$(for package in "$@"; do grep -lsx "//go:build $tag" "$package"/*_test.go || true; done)
[ -n "$files" ] || { echo "tagged.sh: no test in $* has the tag $tag" >&2; exit 1; }
tests=$(echo "$files" | xargs sed -nE 's/^func ((Test|Fuzz|Example)[A-Za-z0-9_]*)\(.*/\1/p' | paste -sd '|' -)
echo "-run='^($tests)\$'" "$(echo "$files" | xargs -n 1 dirname | awk '!seen[$0]++' | paste -sd ' ' -)"
