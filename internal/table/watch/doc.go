// Package watch delivers the changes of tables to the watchers of their key ranges.
//
// A Hub belongs to a Log. For each watched table it runs one feed, which reads new records once, looks up
// the watchers of each key in an interval tree, and appends the record to their queues. A write therefore
// costs nothing for the watchers of other keys.
//
// A watcher is live or lagging in each partition. It lags if it starts before the feed's offset, or if its
// queue is full or has been dropped. A lagging watcher reads the partition itself, on its caller's
// goroutine, until it reaches the feed. So the feed never waits for a watcher, and no record is lost when
// memory runs out.
//
// All queues share one budget. When that is exceeded, the hub drops the queues that have gone unread the
// longest. A watcher holds no other buffer while its caller handles a record.
package watch
