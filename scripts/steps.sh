#!/bin/bash
# steps.sh TARGET...: makes each target, also after one has failed. It ends with the reason of each failure and the time
# of each step. The whole output of a step stays in .cache/steps.
# An argument with several targets, "a b c", makes them in the background while the next steps run, up to a step `wait`.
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
trap 'kill -- $(jobs -p | sed "s/^/-/") 2>/dev/null; exit 130' INT

# run STEP [COMMAND...]: makes STEP, with COMMAND in front.
run() {
	local began=$SECONDS result=ok
	echo "=== make $1"
	"${@:2}" make --no-print-directory "$1" 2>&1 | tee "$logs/$1.log" || result=FAILED
	printf '%5d s  %-6s  make %s\n' $((SECONDS - began)) $result "$1" >>"$results"
}

# niceness STEP: builds and checks can wait, so in the background they get only the time that tests leave.
niceness() { [[ $1 == test-* ]] && echo 10 || echo 19; }

for steps in "$@"; do
	case $steps in
	wait) wait ;;
	*' '*)
		set -m # They get a process group, so that an interrupt can end all of them.
		for step in $steps; do run "$step" nice -n "$(niceness "$step")"; done </dev/null >/dev/null &
		set +m
		;;
	*) run "$steps" ;;
	esac
done
wait

failed=($(awk '$3 == "FAILED" {print $5}' "$results"))
for step in "${failed[@]}"; do
	printf '\n=== Why "make %s" has failed. All of its output is in %s\n' "$step" "$logs/$step.log"
	reason "$logs/$step.log" | cut -c 1-400
done
printf '\n%s\n%5d s  in all, %d of %d steps have failed\n' "$(cat "$results")" $SECONDS ${#failed[@]} "$(wc -l <"$results")"
[ ${#failed[@]} -eq 0 ]
