#!/usr/bin/env bash
# Runs the leat CLI tests named by the scenarios, which any Kafka broker must pass, and converts their results
# to report lines. The tests share one broker.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../../.."

LEAT_TEST_KAFKA=$BOOTSTRAP LEAT_TEST_KAFKA_LOGIN=$LOGIN_BOOTSTRAP go test -p 1 -count=1 -parallel 1 -v -run "^(${SCENARIOS//,/|})\$/^kafka\$" ./cmd/leat ./internal/kafka |
	sed -uEn '
		s,^ +--- PASS: (\w+)/kafka \((.+)\.(..)s\)$,@ ok \1 \2\30,p; t
		s,^ +--- FAIL: (\w+)/kafka \((.+)\.(..)s\)$,@ fail \1 \2\30 see its output,p; t
		/^(=== |--- |PASS|FAIL|ok )/!p'
