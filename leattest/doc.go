// Package leattest provides utilities for testing programs that use leat.
//
// New opens an in-memory Log. When the test ends, the Log is closed and the test is checked for
// leaked goroutines:
//
//	log := leattest.New(t)
//
// Clock is a fake clock that moves only when the test advances it. Set it as a Log's Config.Clock
// to skip hours of retention, linger and timeouts instantly:
//
//	clock := leattest.NewClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
//	... // start the code that waits for a timer
//	err := clock.BlockUntil(ctx, 1) // wait until the timer is set
//	clock.Advance(time.Hour)        // fire the timer
//
// A goroutine woken by a timer runs concurrently with the test. Before advancing the clock again,
// wait for that goroutine's effect, or use BlockUntil to wait for its next timer.
//
// ServeKafka and ServeKafkaInMemory serve a test Log to Kafka clients.
//
// # Clusters
//
// NewCluster starts a cluster inside the test process. Each node has an in-memory disk, and the
// nodes share a simulated network that uses no ports.
//
//	c := leattest.NewCluster(t, 3)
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
// With WithClock, a cluster starts and runs only while another goroutine advances that clock.
//
// Go Kafka clients connect to the nodes with ClientAddrs and Dial:
//
//	kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial))
//
// On a 32-bit platform, tests that call leattest.NewCluster are skipped.
//
// [testing guide]: https://github.com/leatlog/leat/blob/main/docs/how-to/testing.md
package leattest
