// Package tuning decides how Pebble lays out a store's data and when it compacts, so that the heap, the
// open files and the time of Open stay bounded as the store grows. The values were chosen by
// measurement; make scale checks them.
//
// Configure sets Pebble's static options. A BlobMerger counts the references from sstables to blob
// files; a store with too many is fragmented, and its compactions then merge blob files. A Scheduler
// starts Pebble's compactions, keeps the manual ones from starving, pauses them when space is lacking, and
// in a fragmented store groups them into passes. Shrink scales all units down for tests.
//
// The store forwards Pebble's events to the BlobMerger and the Scheduler. Those methods may be called
// under Pebble's locks. A Scheduler runs one goroutine from pebble.Open until Unregister.
//
// Only large stores merge blob files: with 500 partitions, from roughly 15 GiB. The old copies of small batches that
// merges leave take up to 15% of the space of the small batches.
package tuning
