// Command run tests Kafka clients in many languages against leat. It builds and starts a node, runs
// each client's program through the scenarios, verifies the stored records, and prints a table. It
// exits with status 1 if any scenario failed or was not reported. It also runs the leat CLI, the mirror
// and the migration procedures against Apache Kafka, and Kafka Connect against leat.
//
//	go run . -only sarama,kafka-clients -scenarios gzip,admin -v
//
// Programs are configured through environment variables and report results as lines on stdout; the
// sibling package scenario describes both. Client dependencies are installed and cached in
// clients/.cache.
//
// The regular scenarios run first, with one process per client and a few clients at a time.
// Failover runs last, with all clients producing concurrently for several seconds. Against a
// cluster, consumer groups of the same clients read those records while a node is killed.
package main
