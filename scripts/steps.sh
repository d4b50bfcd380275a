#!/bin/bash
# steps.sh TARGET...: makes one target at a time, also after one has failed. It ends with the reason of each failure and
# the time of each step. The whole output of a step stays in .cache/steps.
set -uo pipefail

logs=.cache/steps
mkdir -p "$logs"

# reason LOG: prints the beginning and the end of each failed test in gotestsum's summary, or else the end of the log.
reason() {
	if ! grep -aq '^=== FAIL: ' "$1"; then
		tail -n 25 "$1"
		return
	fi
	awk -v head=12 -v tail=6 -v most=10 '
		function flush(   i) {
			for (i = 1; i <= n && tests <= most; i++) {
				if (i <= head || i > n - tail) print lines[i]
				else if (i == head + 1) print "    ..."
			}
			n = 0
		}
		/^=== (FAIL: |Errors)/ { flush(); tests++ }
		tests && NF { lines[++n] = $0 }
		END { flush(); if (tests > most) print "... and " tests - most " more failed tests" }' "$1"
}

results=$(mktemp)
trap 'rm -f "$results"' EXIT
trap 'exit 130' INT

for step in "$@"; do
	began=$SECONDS result=ok
	echo "=== make $step"
	make --no-print-directory "$step" 2>&1 | tee "$logs/$step.log" || result=FAILED
	printf '%5d s  %-6s  make %s\n' $((SECONDS - began)) $result "$step" >>"$results"
done

failed=($(awk '$3 == "FAILED" {print $5}' "$results"))
for step in "${failed[@]}"; do
	printf '\n=== Why "make %s" has failed. All of its output is in %s\n' "$step" "$logs/$step.log"
	reason "$logs/$step.log" | cut -c 1-400
done
printf '\n%s\n%5d s  in all, %d of %d steps have failed\n' "$(cat "$results")" $SECONDS ${#failed[@]} "$(wc -l <"$results")"
[ ${#failed[@]} -eq 0 ]
