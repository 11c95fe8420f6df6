// Package cleanup runs retention, compaction, trims and erasures across nodes. A partition's leader decides what
// to delete, and each replica compacts on its own. A compaction for another node runs in a goroutine
// that the Log waits for.
package cleanup
