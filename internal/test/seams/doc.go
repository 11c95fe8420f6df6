// Package seams tests the places where a feature meets an event in a program's life. It has only tests.
//
// A small application uses the features with default settings, and tells one oracle what it has written. A scenario
// puts the application through some events. After each event, the application continues to work, and every interface
// must read exactly the data that the oracle expects. There are three tables, and each entry meets all entries of the other two:
//
//   - features_test.go: what the application does, such as a table, a queue or a mirror.
//   - events_test.go: what happens to it, such as a restart, an erasure or a conversion to a cluster.
//   - interfaces_test.go: how its data is read: embedded, dialed, by a Kafka client, and with the CLI.
//
// # Adding a feature
//
// Add an entry to the table of features. The entry names its topics, and has a function that writes to them and tells the
// oracle. If the feature reads records, its reader stores what it has read in a derived topic, so that the oracle also
// notices a record that the reader has skipped or repeated. Give each reader its own source: a topic that two readers share
// keeps a tombstone for both of them, even if leat knows of only one.
//
// # Running it
//
// The gate runs a sample that has each event and each interface. The soak runs every ordered pair of events, and all events in
// random orders. The seed chooses the keys, the values, and the node that serves each call.
//
//	LEAT_SOAK=1 LEAT_SEED=7 go test -timeout 0 ./internal/test/seams -run 'TestSeams/erasure,restore$'
//
// Disks, the network and time are simulated. Only the CLI is a real process, which reaches the simulation through a relay.
//
// # Limits
//
// The oracle compares the contents of topics, but not offsets or the order of records. Only embedded Logs and a Kafka
// client write. Nothing crashes, and no link fails: packages torture and unattended inject such faults.
package seams
