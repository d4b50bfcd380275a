#!/bin/sh
# fuzz.sh DURATION [blind]: runs every fuzz target for that long (20s) or that often (2000x), in turn: go test fuzzes only
# one target at a time. With blind, inputs are not chosen by the code that they reach. That finds less, but it spares
# compiling all packages, those of other people too, in a way that shows what was reached: that takes minutes.
set -eu

duration=${1:?usage: fuzz.sh DURATION [blind]}
mode=${2:-}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# A line for each target, such as "./pkg/policy FuzzParse".
grep -rE --include='*_test.go' '^func Fuzz' ./*/ | sed -E 's|/[^/]*:func (\w+).*| \1|' | sort >"$work/targets"
[ -s "$work/targets" ] || { echo "fuzz.sh: the module has no fuzz target" >&2; exit 1; }

while read -r package target; do
	echo "fuzz.sh: $package $target"
	if [ "$mode" = blind ]; then
		program=$work/$(basename "$package")
		[ -x "$program" ] || go test -vet=off -ldflags=-w -c -o "$program" "$package"
		(cd "$package" && "$program" -test.run '^$' -test.fuzz "^$target\$" -test.fuzztime "$duration" \
			-test.fuzzcachedir "$work/cache" </dev/null)
	else
		go test -run '^$' -fuzz "^$target\$" -fuzztime "$duration" "$package" </dev/null
	fi
done <"$work/targets"
