#!/usr/bin/env bash
# Performs a rolling upgrade, downgrade and second upgrade of a three-node cluster under load. Checks that no
# record is lost, duplicated or reordered, and that transactions and queues work throughout. Nodes 2 and 3 are
# programs that run updates, which must commit exactly once.
#
#   tools/upgrade.sh [OLD [NEW]]
#
# OLD and NEW are commits. They default to the previous release and the working tree. Requires Linux.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

old=${1:-cf791dd} new=${2:-}
records=${RECORDS:-24000} rate=${RATE:-200}

work=$(mktemp -d)
pids=(0 0 0 0) # indexed by node ID, starting at 1
producer=
finish() {
	local p
	for p in "${pids[@]}" $producer; do ((p == 0)) || kill -9 "$p" 2>/dev/null || true; done
	wait 2>/dev/null || true
	git worktree prune
	rm -rf "$work"
}
trap finish EXIT
fail() {
	echo "upgrade: $*" >&2
	local f
	for f in "$work"/node*.log; do echo "== $f"; tail -n 20 "$f"; done >&2
	exit 1
}

updater=internal/test/compattest/updater

# build builds the binaries of a commit, or of the working tree.
build() {
	local tree=.
	if [[ -n $1 ]]; then
		tree=$work/tree
		git worktree add --quiet --detach "$tree" "$1"
	fi
	go build -C "$tree" -o "$2" ./cmd/leat
	go build -C "$tree" -o "$2-updater" "./$updater"
	[[ -z $1 ]] || git worktree remove --force "$tree"
}
build "$old" "$work/old"
build "$new" "$work/new"
go test -c -o "$work/features" ./internal/test/compattest

# free_port prints a port below the ephemeral range that the kernel does not list as in use.
free_port() {
	local port
	while port=$((10000 + RANDOM % 22000)); grep -q ":$(printf %04X "$port") " /proc/net/tcp /proc/net/tcp6; do :; done
	echo "$port"
}
for n in 1 2 3; do
	client[n]=127.0.0.1:$(free_port)
	raft[n]=127.0.0.1:$(free_port)
done
brokers=${client[1]},${client[2]},${client[3]}
seeds=1=${raft[1]},2=${raft[2]},3=${raft[3]}
leat() { "$work/new" "$@" --brokers "$brokers"; }

start() { # NODE BINARY; with an empty $updater, every node is a plain broker
	local program=("$work/$2" serve)
	[[ -z $updater || $1 == 1 ]] || program=("$work/$2-updater")
	"${program[@]}" --dir "$work/data$1" --listen "${client[$1]}" --node-id "$1" \
		--raft-listen "${raft[$1]}" --seeds "$seeds" >>"$work/committed$1" 2>>"$work/node$1.log" &
	pids[$1]=$!
}
stop() {
	kill "${pids[$1]}"
	wait "${pids[$1]}" || fail "node $1 did not exit cleanly"
	pids[$1]=0
}

# whole reports whether all nodes are up and fully replicated, and no replica transfer is running.
whole() {
	leat cluster status --json >"$work/status" 2>/dev/null &&
		[[ $(grep -o '"address"' "$work/status" | wc -l) == 3 ]] &&
		! grep -Eq '"(down|unreachable)": *true' "$work/status" && grep -Eq '"transfers": *\[\]' "$work/status" &&
		grep -Eq '"under_replicated": *\[\]' "$work/status" && grep -Eq '"without_leader": *\[\]' "$work/status"
}
# leaders prints how many partitions each node led at the last call of whole.
leaders() { grep -Eo '"leaders": *[0-9]+' "$work/status" | tr -dc '0-9\n'; }
# caught_up reports whether a restarted node has caught up. It must also lead again.
caught_up() { whole && (($(leaders | sed -n "$1p") > 0)); }
await() {
	local end=$((SECONDS + 60))
	until "$@"; do
		((SECONDS < end)) || fail "timed out after a minute: $*"
		sleep 0.1 # cluster health has no notification, so poll
	done
}

# metadata_version prints the highest metadata version of a commit, or of the working tree. A release may declare it as a sum.
metadata_version() { echo $(($(git grep -ho 'MetadataVersionMax = .*' ${1:+"$1"} -- raftmeta | sed 's/.*= MetadataV//'))); }

use_features() { "$work/features" -test.run 'OfUpgrade$' -leat.brokers "$brokers" || fail "transactions or queues failed"; }

for n in 1 2 3; do start "$n" old; done
await whole
leat topic create upgrade --partitions 1 --replication-factor 3
leat topic create leaders --partitions 3 --replication-factor 3 # so that every node leads a partition
seq "$records" | leat produce upgrade --rate "$rate" &
producer=$!

for program in new old new; do
	for n in 1 2 3; do
		stop "$n"
		start "$n" "$program"
		await caught_up "$n"
		echo "upgrade: node $n runs the $program program"
		[[ $program == old || $n == 3 ]] && continue
		use_features
		[[ $(metadata_version "$old") != "$(metadata_version "$new")" ]] || continue # there is nothing to finalize
		! leat cluster finalize 2>/dev/null || fail "the upgrade was finalized while node 3 ran the old program"
	done
done
use_features
leat cluster finalize

kill -0 "$producer" 2>/dev/null || fail "the load ended before the upgrade did; increase RECORDS"
wait "$producer" || fail "a record was not acknowledged"
producer=
leat consume upgrade --exit-at-end >"$work/got"
seq "$records" | cmp - "$work/got" || fail "the consumed records differ from the acknowledged ones"
echo "upgrade: produced=$records consumed=$records lost=0 duplicated=0 misordered=0"

stop 2
stop 3
grep -q 'OnePhaseCommits:[1-9]' "$work/node3.log" || fail "no commit had one phase"
sort -n "$work"/committed[23] >"$work/got"
updates=$(wc -l <"$work/got")
seq "$updates" | cmp - "$work/got" || fail "an increment was lost or repeated"
for n in 2 3; do updater='' start "$n" new; done
await whole
leat consume increments --read-committed --exit-at-end | cmp - <(seq 3 3 "$updates") || fail "the records of the updates differ from their rows"
echo "upgrade: updates=$updates lost=0 duplicated=0"
