#!/bin/sh
# slow.sh MODULE: prints the arguments with which `go test -tags slow` runs only the tests that `make test` leaves out.
set -eu
cd "$1"

format='{{range .TestGoFiles}}{{$.Dir}}/{{.}} {{end}}{{range .XTestGoFiles}}{{$.Dir}}/{{.}} {{end}}'
files=$(go list -find -tags slow -f "$format" ./... | sed "s|$(pwd)/|./|g" | xargs grep -lx '//go:build slow')
tests=$(echo "$files" | xargs sed -nE 's/^func ((Test|Fuzz|Example)[A-Za-z0-9_]*)\(.*/\1/p' | paste -sd '|')
# In reverse order, the long suites in test/ start first, and the short packages fill the time in which they wait.
echo "-run='^($tests)\$'" "$(echo "$files" | xargs -n 1 dirname | sort -ru | paste -sd ' ')"
