// Command wire benchmarks leat, Apache Kafka and kfake as brokers. Each broker is a separate
// process. This process generates the load over loopback TCP, using the same Kafka client (kgo) for
// all.
//
// Within each round the systems run in rotating order, and the file systems are synced before each
// run. All rounds use the same workload sizes. The first round is discarded, and the result is the
// median of the rest. The command streams results in Go benchmark format, for benchstat, and
// finally prints a Markdown table that compares them with leat's targets.
//
//	go run ./wire                    # the whole table
//	go run ./wire -only sync -rounds 3 -systems leat,kafka
//
// Kafka is downloaded from Maven Central into a git-ignored directory next to this file, which
// requires Java and Maven. README.md explains each figure.
package main
