#!/usr/bin/env bash
# Runs the soak: the tests that are slow, use the real clock, or search with new seeds.
#
#   [SEED=n] tools/soak.sh [PART...]
#
# It continues after a failure, and ends with a summary that has the replay command of each failure.
# The output of each step is in soak-logs/. CONTRIBUTING.md describes the parts.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit

all_parts=(tests damage availability dialed modules race torture processes power encrypted clients console dashboard deploy upgrade builds pebble platforms scale fuzz)
logs="soak-logs"
seed=${SEED:-0}
((seed != 0)) || seed=$((RANDOM << 15 | RANDOM | 1))
soak="LEAT_SOAK=1 LEAT_SEED=$seed"
# These tests need both CPUs or other programs, and run as separate parts.
exclusive='^Test(Torture|Years|NetworkNamespaces|Power|Prometheus|MirrorAlerts|HealthyNodesProgress|Damage)$'

part_tests() { go_test tests "$soak go test -count=1 -timeout 40m -skip '$exclusive'"; }
part_damage() { go_test damage "$soak go test -count=1 -v -timeout 3h -skip TestChild" ./internal/test/damage; }
part_availability() { go_test availability "$soak go test -count=1 -v -timeout 1h" ./internal/test/availability; }
part_dialed() { step dialed "LEAT_SEED=$seed make dialed"; }

part_modules() {
	local module
	for module in */go.mod internal/test/*/go.mod internal/test/clients/*/go.mod; do
		module=${module%/go.mod}
		go_test "module-${module//\//-}" "cd $module && $soak go test -count=1 -timeout 20m -skip '$exclusive'"
	done
	step examples "make examples"
}

part_race() {
	step race-slow "make race-slow"
	step race-torture "make torture RACE=-race SEEDS=2 SEED=$seed DURATION=5s"
	step race-years "make years RACE=-race SEED=$seed DURATION=5s"
	go_test race-shutdown "$soak go test -count=1 -race -cpu 1 -parallel 1 -timeout 20m -run TestShutdown" ./internal/test/e2e/lifecycle
}

part_torture() {
	local i
	step torture-each-fault "make torture SEEDS=1 SEED=$seed DURATION=0"
	for i in 4 5 6 7; do # the step above uses four seeds
		step "torture-$i" "make torture SEEDS=1 SEED=$((seed + i)) DURATION=30s"
	done
	step years "make years SEED=$seed DURATION=45s"
}

part_processes() {
	step namespaces "make torture-netns SEED=$seed DURATION=30s"
	step stopped "make torture-stopped STOPPED=15s"
}

part_power() { step power "make torture-power SEEDS=2 SEED=$seed DURATION=20s"; }

# The tests of faults once more, with encrypted directories.
part_encrypted() {
	go_test encrypted-power-loss "LEAT_ENCRYPT=1 $soak go test -count=1 -run TestPowerLossAtDirectorySyncs" ./internal/store
	go_test encrypted-remote "LEAT_ENCRYPT=1 go test -count=1" ./internal/test/e2e/remote
	step encrypted-damage "LEAT_ENCRYPT=1 $soak go test -count=1 -v -timeout 1h -skip TestChild ./internal/test/damage -leat.sample 300"
	step encrypted-torture "LEAT_ENCRYPT=1 make torture SEEDS=1 SEED=$seed DURATION=0"
	step encrypted-power "LEAT_ENCRYPT=1 make torture-power SEEDS=1 SEED=$seed DURATION=20s"
}

part_clients() { step clients "make test-clients"; }
part_console() { step console "make check-console"; }
part_dashboard() { step dashboard "make check-dashboard"; }
part_deploy() { step deploy "make check-deploy"; }

part_upgrade() { step upgrade "make test-upgrade"; }

part_builds() {
	step builds tools/user-builds.sh
	step installs tools/user-installs.sh
}

part_pebble() { step pebble tools/newest-pebble.sh; }

part_platforms() {
	local target
	for target in wine arm64 arm 386; do
		step "platform-$target" "tools/platforms.sh $target"
	done
}

part_scale() { step scale "make scale SCALE='-size 1TiB'"; }
part_fuzz() { step fuzz "make fuzz FUZZTIME=5s FUZZJOBS=2"; }

summary=() replays=() skipped=0

# run NAME COMMAND runs a command line, adds it to the summary, and returns its status.
run() {
	local log=$logs/$1.log began=$SECONDS result=ok status=0
	echo "== $1: $2"
	bash -c "$2" >"$log" 2>&1 </dev/null || status=$?
	if ((status != 0)); then
		result=FAILED
		tail -n 30 "$log"
	elif grep -q '^ *--- SKIP' "$log"; then # only steps that should skip nothing run verbosely
		result=SKIPPED skipped=$((skipped + 1))
	fi
	summary+=("$(printf '%-8s %5d s  %s' "$result" $((SECONDS - began)) "$log")")
	echo "${summary[-1]}"
	return "$status"
}

# step NAME COMMAND runs a command that is its own replay command.
step() { run "$@" || replays+=("$2"); }

# go_test NAME COMMAND [PACKAGE] records one replay command per failed test, or per package after a timeout or
# other unnamed failure.
go_test() {
	local packages=${3:-./...} failures failure
	run "$1" "$2 $packages" && return
	failures=$(awk -v q="'" '
		/^--- FAIL: / { tests[n++] = $3 }
		/^FAIL\t/ {
			if (n == 0) print $2
			for (i = 0; i < n; i++) print "-run " q "^" tests[i] "$" q, $2
			n = 0
		}' "$logs/$1.log")
	while read -r failure; do replays+=("$2 $failure"); done <<<"${failures:-$packages}"
}

parts=("$@")
((${#parts[@]} > 0)) || parts=("${all_parts[@]}")
for part in "${parts[@]}"; do
	declare -F "part_$part" >/dev/null || {
		echo "soak: unknown part \"$part\"; the parts are: ${all_parts[*]}" >&2
		exit 2
	}
done
mkdir -p "$logs" || exit
trap 'echo "soak: interrupted" >&2; exit 130' INT TERM
for part in "${parts[@]}"; do "part_$part"; done

echo
echo "== soak with SEED=$seed: ${#summary[@]} steps in $SECONDS s, $skipped skipped, ${#replays[@]} failures"
printf '%s\n' "${summary[@]}"
((${#replays[@]} == 0)) || {
	echo "== replay the failures with:"
	printf '%s\n' "${replays[@]}"
	exit 1
}
