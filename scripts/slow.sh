#!/bin/sh
# slow.sh MODULE [timed]: prints the arguments with which `go test -tags slow` runs only the tests that `make test` leaves
# out. With timed, these are the tests that must not run beside the other slow ones. Without it, they are all the rest.
set -eu
cd "$1"

# A busy machine can exceed the times in these tests. In test/upgrade, the sockets of the two oldest releases to Redis
# time out after 250 ms with any --budget. In test/hostile, an honest client must get its answers within 50 ms.
timed='^\./test/(upgrade/(envoy|limits)|hostile/.*)_test\.go$'
# The longest suites start first, and the short packages fill the time in which they wait.
longest='./test/upgrade ./test/platform/compose ./test/e2e ./test/sdk ./test/generate'

format='{{range .TestGoFiles}}{{$.Dir}}/{{.}} {{end}}{{range .XTestGoFiles}}{{$.Dir}}/{{.}} {{end}}'
files=$(go list -find -tags slow -f "$format" ./... | sed "s|$(pwd)/|./|g" | xargs grep -lx '//go:build slow')
if [ "${2:-}" = timed ]; then
	files=$(echo "$files" | grep -E "$timed")
else
	files=$(echo "$files" | grep -vE "$timed")
fi
tests=$(echo "$files" | xargs sed -nE 's/^func ((Test|Fuzz|Example)[A-Za-z0-9_]*)\(.*/\1/p' | paste -sd '|')
packages=$(echo "$files" | xargs -n 1 dirname | sort -u)
first=$(for package in $longest; do echo "$packages" | grep -Fx "$package" || true; done)
echo "-run='^($tests)\$'" "$(printf '%s\n' "$first" "$packages" | awk 'NF && !seen[$0]++' | paste -sd ' ')"
