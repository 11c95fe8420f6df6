#!/usr/bin/env bash
# Runs the client scenarios with Kafka's console tools. Each scenario runs some tools and checks their output.
# The Go package scenario describes the report format.
set -euo pipefail

lib=$CACHE/tools/lib
version=$(basename "$lib"/kafka-tools-[0-9]*.jar .jar)

# tool runs a tool by class name. The first run saves a class data sharing archive, which halves the startup
# time of later runs.
classes=$CACHE/tools/$version.jsa
tool() {
	local share=-XX:SharedArchiveFile=$classes
	[[ -e $classes ]] || share=-XX:ArchiveClassesAtExit=$classes
	${become:-} java "$share" -Xlog:disable -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:CICompilerCount=1 -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp "$lib/*" "$@"
}
# With authentication, tools run as the administrator unless a scenario overrides that.
at=(--bootstrap-server "$BOOTSTRAP" ${LOGIN_ADMIN:+--command-config "$LOGIN_ADMIN"})
topics() { tool org.apache.kafka.tools.TopicCommand "${at[@]}" "$@"; }
producer() { tool org.apache.kafka.tools.ConsoleProducer "${at[@]}" "$@"; }
consumer() { tool org.apache.kafka.tools.consumer.ConsoleConsumer "${at[@]}" "$@"; }
groups() { tool org.apache.kafka.tools.consumer.group.ConsumerGroupCommand "${at[@]}" "$@"; }
share_consumer() { tool org.apache.kafka.tools.consumer.ConsoleShareConsumer "${at[@]}" "$@"; }
share_groups() { tool org.apache.kafka.tools.consumer.group.ShareGroupCommand "${at[@]}" "$@"; }
configs() { tool org.apache.kafka.tools.ConfigCommand "${at[@]}" "$@"; }
transactions() { tool org.apache.kafka.tools.TransactionsCommand "${at[@]}" "$@"; }
acls() { tool org.apache.kafka.tools.AclCommand "${at[@]}" "$@"; }

# contains fails unless a line of the text matches the pattern.
contains() {
	grep -Eq -- "$2" <<<"$1" || fail "no line matches $2 in: $1"
}
lacks() {
	if grep -Eq -- "$2" <<<"$1"; then fail "a line matches $2 in: $1"; fi
}
equals() {
	[[ "$1" == "$2" ]] || fail "got: $1 want: $2"
}
fail() {
	echo "$*" >&2
	exit 1
}

scenario_topics() {
	local t=$PREFIX-topics out
	topics --create --topic "$t" --partitions 3 --replication-factor "$REPLICATION" --config retention.ms=86400000
	out=$(topics --describe --topic "$t")
	contains "$out" "Topic: $t.*PartitionCount: 3.*retention.ms=86400000"
	contains "$out" "Partition: 2.*Leader: [0-9]+.*Isr: [0-9]"
	contains "$(topics --list)" "^$t\$"
	if out=$(topics --create --topic "$t" --partitions 3 2>&1); then fail "created twice: $out"; fi
	contains "$out" "exists"
	topics --alter --topic "$t" --partitions 5
	contains "$(topics --describe --topic "$t")" "PartitionCount: 5"
	topics --delete --topic "$t"
	lacks "$(topics --list)" "^$t\$"
	if out=$(topics --describe --topic "$t" 2>&1); then fail "a deleted topic is described: $out"; fi
	contains "$out" "does not exist"
	echo "create,describe,list,alter,delete" >&3
}

scenario_console_producer() {
	local t=$PREFIX-produced codec out
	# An idempotent producer auto-creates the topic.
	printf 'plain %d\n' 1 2 3 | producer --topic "$t"
	for codec in gzip snappy lz4 zstd; do
		printf 'h1:a,h2:b\t%s\tvalue of %s\n' "$codec" "$codec" |
			producer --topic "$t" --compression-codec "$codec" --reader-property parse.key=true --reader-property parse.headers=true
	done
	out=$(consumer --topic "$t" --from-beginning --max-messages 7 --timeout-ms 20000 \
		--formatter-property print.key=true --formatter-property print.headers=true --formatter-property print.offset=true)
	equals "$out" "$(
		printf 'Offset:%d\tNO_HEADERS\tnull\tplain %d\n' 0 1 1 2 2 3
		n=3
		for codec in gzip snappy lz4 zstd; do
			printf 'Offset:%d\th1:a,h2:b\t%s\tvalue of %s\n' $((n++)) "$codec" "$codec"
		done
	)"
	echo "first use, none, gzip, snappy, lz4, zstd, keys, headers" >&3
}

scenario_console_consumer() {
	local t=$PREFIX-consumed out
	topics --create --topic "$t" --partitions 1 --replication-factor "$REPLICATION"
	seq 1 20 | producer --topic "$t"
	equals "$(consumer --topic "$t" --from-beginning --max-messages 20 --timeout-ms 20000)" "$(seq 1 20)"
	equals "$(consumer --topic "$t" --partition 0 --offset 15 --max-messages 5 --timeout-ms 20000)" "$(seq 16 20)"
	# A group resumes at its committed offsets, with either protocol.
	local protocol
	for protocol in classic consumer; do
		equals "$(consumer --topic "$t" --group "$t-$protocol" --max-messages 8 --timeout-ms 30000 \
			--command-property group.protocol=$protocol --command-property auto.offset.reset=earliest)" "$(seq 1 8)"
		equals "$(consumer --topic "$t" --group "$t-$protocol" --max-messages 12 --timeout-ms 30000 \
			--command-property group.protocol=$protocol)" "$(seq 9 20)"
	done
	echo "from beginning, from an offset, groups of both protocols that resume" >&3
}

scenario_consumer_groups() {
	local t=$PREFIX-groups g=$PREFIX-groups-group out
	topics --create --topic "$t" --partitions 1 --replication-factor "$REPLICATION"
	seq 1 20 | producer --topic "$t"
	consumer --topic "$t" --group "$g" --from-beginning --max-messages 8 --timeout-ms 30000 >/dev/null
	contains "$(groups --list)" "^$g\$"
	out=$(groups --describe --group "$g" 2>&1)
	contains "$out" "$t +0 +8 +20 +12"
	contains "$(groups --describe --group "$g" --state 2>&1)" "$g.*Empty"
	out=$(groups --reset-offsets --group "$g" --topic "$t" --to-offset 3 --execute)
	contains "$out" "$t +0 +3"
	equals "$(consumer --topic "$t" --group "$g" --max-messages 2 --timeout-ms 30000)" "$(seq 4 5)"
	out=$(groups --delete-offsets --group "$g" --topic "$t" 2>&1)
	contains "$out" "$t +0 +Successful"
	out=$(groups --delete --group "$g" 2>&1)
	lacks "$(groups --list)" "^$g\$"
	echo "list,describe,state,reset-offsets,delete-offsets,delete" >&3
}

scenario_share_groups() {
	local t=$PREFIX-shared g=$PREFIX-shared-group
	topics --create --topic "$t" --partitions 1 --replication-factor "$REPLICATION"
	seq 1 20 | producer --topic "$t"
	configs --alter --entity-type groups --entity-name "$g" --add-config leat.share.backoff.ms=0 # released records return at once, as in Kafka
	# The consumer releases the records that it has acquired beyond its maximum.
	equals "$(share_consumer --topic "$t" --group "$g" --max-messages 8 --timeout-ms 30000)" "$(seq 1 8)"
	contains "$(share_groups --list --state)" "^$g +Empty"
	contains "$(share_groups --describe --group "$g" 2>&1)" "$t +0 +8 +12"
	contains "$(share_groups --describe --group "$g" --state 2>&1)" "$g.*Empty"
	equals "$(share_consumer --topic "$t" --group "$g" --max-messages 1 --timeout-ms 30000 --reject --formatter-property print.delivery=true)" $'Delivery:2\t9'
	contains "$(share_groups --reset-offsets --group "$g" --topic "$t" --to-earliest --execute)" "$t +0 +0"
	equals "$(share_consumer --topic "$t" --group "$g" --max-messages 2 --timeout-ms 30000)" "$(seq 1 2)"
	contains "$(share_groups --delete-offsets --group "$g" --topic "$t" 2>&1)" "$t +Successful"
	contains "$(share_groups --delete --group "$g")" "successful"
	lacks "$(share_groups --list)" "^$g\$"
	echo "console-share-consumer; list,describe,state,reset,delete offsets,delete" >&3
}

scenario_configs() {
	local t=$PREFIX-configs out
	topics --create --topic "$t" --partitions 1 --replication-factor "$REPLICATION"
	configs --alter --entity-type topics --entity-name "$t" --add-config retention.ms=3600000,cleanup.policy=compact
	out=$(configs --describe --entity-type topics --entity-name "$t")
	contains "$out" "retention.ms=3600000.*DYNAMIC_TOPIC_CONFIG"
	contains "$out" "cleanup.policy=compact"
	configs --alter --entity-type topics --entity-name "$t" --delete-config retention.ms
	out=$(configs --describe --entity-type topics --entity-name "$t")
	lacks "$out" "retention.ms=3600000"
	contains "$(configs --describe --all --entity-type topics --entity-name "$t")" "retention.ms=(-1|604800000) .*DEFAULT_CONFIG"
	if out=$(configs --alter --entity-type topics --entity-name "$t" --add-config retention.ms=never 2>&1); then
		fail "an invalid value was accepted: $out"
	fi
	echo "describe,alter,delete,all" >&3
}

# transactions inspects and aborts a transaction whose producer was killed.
scenario_transactions() {
	local t=$PREFIX-transactions open='[[:space:]]0[[:space:]]*$' producer out
	topics --create --topic "$t" --partitions 1 --replication-factor "$REPLICATION"
	become=exec tool org.apache.kafka.tools.ProducerPerformance --bootstrap-server "$BOOTSTRAP" --topic "$t" --transactional-id "$t" \
		--transaction-duration-ms 600000 --num-records 6000 --record-size 10 --throughput 100 >/dev/null &
	producer=$!
	until out=$(transactions describe-producers --topic "$t" --partition 0) && grep -Eq "$open" <<<"$out"; do
		kill -0 "$producer" || fail "the producer exited"
	done
	kill -9 "$producer"
	contains "$(transactions list)" "^$t[[:space:]].*Ongoing"
	contains "$(transactions describe --transactional-id "$t")" "$t[[:space:]].*Ongoing.*$t-0"
	lacks "$(transactions find-hanging --broker-id 1 --max-transaction-timeout 0)" "$t" # not hanging: its coordinator will end it
	transactions abort --topic "$t" --partition 0 --start-offset 0
	lacks "$(transactions describe-producers --topic "$t" --partition 0)" "$open"
	echo "last" | producer --topic "$t"
	equals "$(consumer --topic "$t" --from-beginning --isolation-level read_committed --max-messages 1 --timeout-ms 20000)" "last"
	echo "describe-producers,list,describe,find-hanging,abort" >&3
}

# copier runs the program with which Kafka tests its own transactions. It aborts some transactions and is
# killed repeatedly. On startup it fetches its position before fencing its predecessor, and gives up after a
# minute. If the predecessor was killed with offsets in its transaction, that fetch must wait for the
# transaction timeout, which also defaults to a minute.
scenario_copier() {
	local t=$PREFIX-copier records=2000 kills=3 attempt output copier
	topics --create --topic "$t" --partitions 1 --replication-factor "$REPLICATION"
	topics --create --topic "$t-out" --partitions 1 --replication-factor "$REPLICATION"
	seq "$records" | producer --topic "$t"
	local copy=(org.apache.kafka.tools.TransactionalMessageCopier --broker-list "$BOOTSTRAP" --input-topic "$t" --input-partition 0
		--output-topic "$t-out" --consumer-group "$t" --transactional-id "$t" --transaction-size 50 --enable-random-aborts
		--transaction-timeout 20000)
	for attempt in $(seq "$kills"); do
		exec {output}< <(become=exec tool "${copy[@]}")
		copier=$!
		# The copier prints a line before each transaction.
		(($(grep -c -m $((4 + attempt)) ProcessLoop <&"$output") == 4 + attempt)) || fail "the copier exited early in run $attempt"
		kill -9 "$copier"
		exec {output}<&-
	done
	tool "${copy[@]}" >/dev/null
	echo "last" | producer --topic "$t-out"
	equals "$(consumer --topic "$t-out" --from-beginning --isolation-level read_committed --max-messages $((records + 1)) --timeout-ms 30000)" \
		"$(seq "$records" && echo last)"
	echo "TransactionalMessageCopier, killed $kills times" >&3
}

# users creates, alters, describes and deletes a user.
scenario_users() {
	local u=(--entity-type users --entity-name "$PREFIX-ann") out
	configs --alter "${u[@]}" --add-config 'SCRAM-SHA-256=[password=secret]'
	configs --alter "${u[@]}" --add-config 'SCRAM-SHA-512=[iterations=8192,password=secret]'
	contains "$(configs --describe "${u[@]}")" "'$PREFIX-ann' are SCRAM-SHA-256=iterations=4096, SCRAM-SHA-512=iterations=8192"
	configs --alter "${u[@]}" --delete-config SCRAM-SHA-256
	out=$(configs --describe "${u[@]}")
	contains "$out" "SCRAM-SHA-512"
	lacks "$out" "SCRAM-SHA-256"
	echo "alter,describe,delete" >&3
}

# acls grants a user produce and consume access, checks what is allowed and denied, and revokes it.
scenario_acls() {
	local t=$PREFIX-acls user="User:$PREFIX-bob" rules out properties
	topics --create --topic "$t" --partitions 1 --replication-factor 1
	configs --alter --entity-type users --entity-name "$PREFIX-bob" --add-config 'SCRAM-SHA-256=[password=secret]'
	rules=(--allow-principal "$user" --producer --consumer --topic "$t" --group "$t")
	acls --add "${rules[@]}"
	out=$(acls --list --topic "$t")
	contains "$out" "resourceType=TOPIC, name=$t, patternType=LITERAL"
	contains "$out" "principal=$user, host=\\*, operation=WRITE, permissionType=ALLOW"

	properties=$(mktemp)
	sed "s/username=\"root\" password=\"[^\"]*\"/username=\"$PREFIX-bob\" password=\"secret\"/" "$LOGIN_ADMIN" >"$properties"
	(
		at=(--bootstrap-server "$BOOTSTRAP" --command-config "$properties")
		seq 1 5 | producer --topic "$t"
		equals "$(consumer --topic "$t" --group "$t" --from-beginning --max-messages 5 --timeout-ms 30000)" "$(seq 1 5)"
		contains "$(groups --describe --group "$t" 2>&1)" "$t +0 +5 +5 +0"
		equals "$(topics --list)" "$(printf '%s\n' "$t" readable writable)"
		if out=$(acls --list 2>&1); then fail "the user can list ACLs: $out"; fi
		contains "$out" "ClusterAuthorizationException"
		contains "$(groups --describe --group closed 2>&1 || true)" "GroupAuthorizationException"
		contains "$(producer --topic readable 2>&1 <<<"value" || true)" "TopicAuthorizationException"
		sed -i 's/"secret"/"wrong"/' "$properties"
		if out=$(topics --list 2>&1); then fail "a wrong password was accepted: $out"; fi
		contains "$out" "SaslAuthenticationException"
	)
	rm "$properties"

	acls --remove --force "${rules[@]}"
	lacks "$(acls --list --topic "$t")" "$user"
	echo "add,list,remove; topics, console-producer, console-consumer and consumer-groups as the user" >&3
}

status=0
echo "@ version ${version#kafka-tools-}"
for name in ${SCENARIOS//,/ }; do
	echo "@ start $name"
	began=$(date +%s%3N)
	notes=$(mktemp) errors=$(mktemp)
	set +e # running the scenario as a condition would disable errexit inside it
	(
		set -e
		"scenario_${name//-/_}" 3>"$notes" 2>"$errors"
	)
	rc=$?
	set -e
	ms=$(($(date +%s%3N) - began))
	if ((rc == 0)); then
		echo "@ ok $name $ms $(<"$notes")"
	else
		status=1
		cat "$errors"
		echo "@ fail $name $ms status $rc: $(tail -n 5 "$errors" | tr '\n' ' ')"
	fi
	rm -f "$notes" "$errors"
done
exit $status
