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
// ServeKafka and ServeKafkaInMemory serve a test Log to Kafka clients. Package
// [github.com/leatlog/leat/replication/replicationtest] runs a cluster in a test.
package leattest
