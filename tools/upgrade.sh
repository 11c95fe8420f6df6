#!/usr/bin/env bash
# Upgrades a cluster of three nodes under load, one node after the other, and takes it
# back, and checks that nothing is lost, doubled or out of order, and that transactions are refused
# until all nodes know them, and work then. OLD may know them already.
#
#   tools/upgrade.sh OLD [NEW]
#
# OLD and NEW are commits; NEW is by default what is in the working directory. Needs Linux.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

old=${1:?usage: tools/upgrade.sh OLD [NEW]} new=${2:-}
records=${RECORDS:-6000} rate=${RATE:-200}

work=$(mktemp -d)
pids=(0 0 0 0) # of the nodes, from 1 on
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

# build makes the program of a commit, or of the working directory.
build() {
	if [[ -z $1 ]]; then
		go build -o "$2" ./cmd/leat
		return
	fi
	git worktree add --quiet --detach "$work/tree" "$1"
	(cd "$work/tree" && go build -o "$2" ./cmd/leat)
	git worktree remove --force "$work/tree"
}
build "$old" "$work/old"
build "$new" "$work/new"
go test -c -o "$work/transact" ./internal/test/compattest

# free_port prints a port that is not in use, by the kernel's lists, below those of outgoing connections.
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

start() { # a node, with a program
	"$work/$2" serve --dir "$work/data$1" --listen "${client[$1]}" --node-id "$1" \
		--raft-listen "${raft[$1]}" --seeds "$seeds" >>"$work/node$1.log" 2>&1 &
	pids[$1]=$!
}

# whole reports whether all nodes are there and have all replicas.
whole() {
	leat cluster status --json >"$work/status" 2>/dev/null &&
		[[ $(grep -o '"address"' "$work/status" | wc -l) == 3 ]] &&
		grep -Eq '"under_replicated": *\[\]' "$work/status" && grep -Eq '"without_leader": *\[\]' "$work/status"
}
await() {
	local end=$((SECONDS + 60))
	until "$@"; do
		((SECONDS < end)) || fail "waited for a minute: $*"
		sleep 0.1 # there is no event of another process's health to wait for
	done
}

transact() { # as some nodes know transactions, or all
	"$work/transact" -test.run 'TestTransactionsOfUpgrade$' -leat.brokers "$brokers" "$@" || fail "transactions: $*"
}

for n in 1 2 3; do start "$n" old; done
await whole
leat topic create upgrade --partitions 1 --replication-factor 3
seq "$records" | leat produce upgrade --rate "$rate" &
producer=$!

for program in new old new; do
	for n in 1 2 3; do
		kill "${pids[n]}"
		wait "${pids[n]}" || fail "node $n did not end well"
		start "$n" "$program"
		await whole
		echo "upgrade: node $n runs the $program program"
		[[ $program == old || $n == 3 ]] || transact -leat.mixed
	done
done
transact # now there is no way back

kill -0 "$producer" 2>/dev/null || fail "there was no load at the end; give more RECORDS"
wait "$producer" || fail "a record was not acknowledged"
producer=
leat consume upgrade --exit-at-end >"$work/got"
seq "$records" | cmp - "$work/got" || fail "what was read is not what was acknowledged"
echo "upgrade: produced=$records consumed=$records lost=0 duplicated=0 misordered=0"
