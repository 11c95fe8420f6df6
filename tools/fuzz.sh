#!/usr/bin/env bash
# Runs every fuzz target below the working directory, each for FUZZTIME (default 5s) and at least 100 new inputs.
# FUZZJOBS targets run concurrently (default 1). A single job uses every core; several use one core each.
# FUZZONLY is a regular expression that selects targets by package and name.
set -euo pipefail

export fuzztime=${FUZZTIME:-5s} jobs=${FUZZJOBS:-1}

# go test -list prints a package's target names, then a summary line: "ok <tab> path <tab> time", or "? <tab>
# path <tab> [no test files]".
list=$(go test -list '^Fuzz' ./...)
targets=$(awk -F'\t' '
	/^Fuzz/ { names[n++] = $1; next }
	/^ok/   { for (i = 0; i < n; i++) print $2, names[i]; n = 0 }
' <<<"$list" | grep -E "${FUZZONLY:-.}")

fuzz() {
	# By default, go test minimizes each new input for up to a minute, which can use up a short run.
	local said corpus limit=$fuzztime flags=(-fuzzminimizetime 10x)
	((jobs == 1)) || flags+=(-parallel 1)
	said=$(mktemp)
	trap 'rm -f "$said"' RETURN
	run() {
		go test -run '^$' -fuzz "^$2\$" -fuzztime "$limit" "${flags[@]}" "$1" >"$said" 2>&1
	}
	# When the fuzz time expires, go test may misreport an interrupted input as a failure. It then prints
	# "context deadline exceeded" and saves no input.
	ran_out() {
		grep -q 'context deadline exceeded' "$said" && ! grep -q 'Failing input written' "$said"
	}
	last_number_after() { sed -n "s|.*$1\([0-9]*\).*|\1|p" "$said" | tail -n 1 | grep . || echo 0; }
	local status=0
	run "$1" "$2" || { ran_out && run "$1" "$2"; } || status=$?
	# go test first replays the corpus, which can take all of a slow target's time. The executions include that replay.
	corpus=$(last_number_after 'baseline coverage: [0-9]*/')
	if ((status == 0 && $(last_number_after 'execs: ') < corpus + 100)); then
		limit=$((corpus + 100))x
		run "$1" "$2" || status=$?
	fi
	if ((status == 0)); then
		echo "fuzz $1 $2 for $limit: $(($(last_number_after 'execs: ') - corpus)) new inputs"
	else
		echo "fuzz $1 $2 for $limit: FAILED"
		cat "$said"
	fi
	return "$status"
}
export -f fuzz

# The first target runs alone, so that the jobs do not all compile the instrumented dependencies.
status=0
head -n 1 <<<"$targets" | xargs -L 1 bash -euo pipefail -c 'fuzz "$@"' fuzz || status=$?
tail -n +2 <<<"$targets" | xargs -r -L 1 -P "$jobs" bash -euo pipefail -c 'fuzz "$@"' fuzz || status=$?
echo "fuzz: $(wc -l <<<"$targets") targets"
exit "$status"
