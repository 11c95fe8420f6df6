// Package replicationtest runs a cluster inside a test process. Each node has an in-memory disk, and the
// nodes share a simulated network that uses no ports.
//
//	c := replicationtest.NewCluster(t, 3)
//	topic, err := c.Node(1).CreateTopic(ctx, "orders", leat.TopicConfig{})
//	...
//	c.Kill(c.Leader("orders", 0)) // the partition leader loses power
//	... // the other nodes continue
//	c.Start(...)
//
// A test can inject and repair faults, and so check within seconds how a program handles them:
//
//   - Kill and Crash simulate power loss, which discards unsynced data. Crash also simulates a
//     killed process.
//   - Cut, Isolate, Partition and related methods partition the network. Slow degrades it, and
//     ResetConnections breaks connections.
//   - FillDisk, FailDisk, SlowDisk and HangDisk inject disk faults. Wipe erases a disk.
//   - AddNode adds a node. RemoveNode drains and removes a node.
//
// Network partitions are silent: sent data is held until the network heals, and calls block until
// they time out. A killed node disappears like a machine that lost power. If the test still holds
// that node's Log, calls in flight end on their own and later calls return ErrClosed. Killed
// identifies such a Log.
//
// Run a cluster inside [testing/synctest.Test], so that elections and timeouts take no real time
// and a slow machine cannot trigger them. In a bubble, loops must sleep and sockets must not be
// used; the [testing guide] has the rules. Without the build tag synctests, a franz-go client must call
// ProducerID before producing and after each BeginTransaction, disable autocommit, and commit offsets
// with a raw OffsetCommit request. A bubble's clock starts on 2000-01-01, so create certificates and tokens in it.
// With leattest.WithClock, a cluster starts and runs only while another goroutine advances that clock.
//
// Go Kafka clients connect to the nodes with ClientAddrs and Dial:
//
//	kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial))
//
// [testing guide]: https://github.com/leatlog/leat/blob/main/docs/how-to/testing.md
package replicationtest
